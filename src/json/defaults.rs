//! Inspects a contract's `default_values`.
//!
//! `default_values` is a JSON object. Where a default and the corresponding request member are both objects, the
//! defaults apply recursively. A default under the key `*` applies to every element of an array, or to an object member
//! named `*`; unlike other defaults, it never stands in for a missing member.

use crate::json::path::WILDCARD;
use crate::pg::jsonb::Node;
use crate::pg::memory::allocator;

/// Whether `default` stands in for a member that the request lacks. This holds for every default except an object that
/// contains only defaults for array elements (under `*`), because a missing array has no elements.
pub fn is_implied(default: Node<'_>) -> bool {
    // A leaf is any value but a non-empty object. `any_member` looks for one that is not under a `*`.
    let is_leaf = |node: Node<'_>| !matches!(node, Node::Object(object) if object.len() > 0);
    is_leaf(default) || any_member(default, |is_wildcard, value| !is_wildcard && is_leaf(value))
}

/// Whether the defaults use the key `*` as a wildcard. Inside an array value, `*` is an ordinary key.
pub fn has_wildcard(defaults: Node<'_>) -> bool {
    any_member(defaults, |is_wildcard, _| is_wildcard)
}

/// Whether `predicate` holds for any member of `object` or of the objects nested in it. The value of a member named `*`
/// is not searched. The arguments of `predicate` are whether the member's key is `*`, and the member's value.
fn any_member(object: Node<'_>, predicate: impl Fn(bool, Node<'_>) -> bool) -> bool {
    let mut stack = vec![object.children()];
    while let Some(members) = stack.last_mut() {
        let Some((key, value)) = members.next() else {
            stack.pop();
            continue;
        };
        let is_wildcard = key == WILDCARD.as_bytes();
        if predicate(is_wildcard, value) {
            return true;
        }
        if !is_wildcard && matches!(value, Node::Object(_)) {
            allocator::push(&mut stack, value.children());
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::json::tests::parse;

    #[test]
    fn a_default_fills_a_missing_member_unless_it_only_covers_array_elements() {
        for implied in ["1", "{}", r#"{"a": {"b": 1}}"#, r#"{"*": 1, "a": 1}"#] {
            assert!(is_implied(parse(implied)), "{implied}");
        }
        for other in [r#"{"*": 1}"#, r#"{"a": {"*": {"b": 1}}}"#] {
            assert!(!is_implied(parse(other)), "{other}");
        }
    }
}
