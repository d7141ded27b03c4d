//! Inspects a contract's `default_values`.
//!
//! The defaults are an object, and apply recursively wherever both they and the request hold an object. The key `*`
//! applies to every element of an array and to a member named `*`. It has no effect if the request has neither.

use crate::json::path::EACH;
use crate::pg::jsonb::Node;
use crate::pg::memory::allocator;

/// Whether a request that lacks a member is treated as if it contained that member's `default`. Returns false if
/// `default` is an object that holds only defaults for array elements (under `*`).
pub fn is_implied(default: Node<'_>) -> bool {
    let is_leaf = |node: Node<'_>| !matches!(node, Node::Object(object) if object.len() > 0);
    is_leaf(default) || any_member(default, |is_each, value| !is_each && is_leaf(value))
}

/// Whether the defaults use the key `*` as a wildcard. Inside an array value, `*` is an ordinary key.
pub fn have_wildcard(defaults: Node<'_>) -> bool {
    any_member(defaults, |is_each, _| is_each)
}

/// Whether `predicate` holds for any member of the nested objects, without descending below `*`. `predicate` receives
/// whether the member's key is `*`, and its value.
fn any_member(object: Node<'_>, predicate: impl Fn(bool, Node<'_>) -> bool) -> bool {
    let mut open = vec![object.children()];
    while let Some(members) = open.last_mut() {
        let Some((key, value)) = members.next() else {
            open.pop();
            continue;
        };
        let is_each = key == EACH.as_bytes();
        if predicate(is_each, value) {
            return true;
        }
        if !is_each && matches!(value, Node::Object(_)) {
            allocator::push(&mut open, value.children());
        }
    }
    false
}
