//! Computes the digest that a record stores in place of a request or response. The format must never change, because
//! existing records depend on it.

use crate::json::view::{Children, View};
use crate::pg::jsonb::Node;
use crate::pg::memory::allocator;
use sha2::{Digest, Sha256};

const HEX_DIGITS: &[u8; 16] = b"0123456789abcdef";

/// The children of a container that remain to be hashed.
enum Remaining<'a> {
    Elements(Box<Children<'a>>),
    /// An object and its keys in bytewise order, which is not the order in which `jsonb` stores them.
    Members(View<'a>, std::vec::IntoIter<&'a [u8]>),
}

/// Returns the SHA-256, in hexadecimal, of `identity` (scope, operation and request key) and the canonical form of
/// `value`. For one `identity`, equal values have equal digests. The tags `i` and `k` mark identity parts and keys.
pub fn compute(value: View<'_>, identity: &[&[u8]]) -> String {
    let mut hash = Sha256::new();
    for part in identity {
        hash_bytes(&mut hash, b'i', part);
    }
    let mut stack = Vec::new();
    begin_value(&mut hash, value, &mut stack);
    while let Some(remaining) = stack.last_mut() {
        let child = match remaining {
            Remaining::Elements(elements) => elements.next().map(|(_, element)| element),
            Remaining::Members(object, keys) => keys.next().and_then(|key| {
                hash_bytes(&mut hash, b'k', key);
                object.member(key)
            }),
        };
        match child {
            Some(child) => begin_value(&mut hash, child, &mut stack),
            None => drop(stack.pop()),
        }
    }
    let digest = hash.finalize();
    let digits = digest.iter().flat_map(|byte| [byte >> 4, byte & 0xF]);
    digits
        .map(|digit| char::from(HEX_DIGITS[usize::from(digit)]))
        .collect()
}

/// Hashes a scalar, or hashes a container's length and adds it to `stack`. A one-byte tag identifies the JSON type.
fn begin_value<'a>(hash: &mut Sha256, value: View<'a>, stack: &mut Vec<Remaining<'a>>) {
    match value.node() {
        Node::Null => hash.update(b"z"),
        Node::Bool(true) => hash.update(b"t"),
        Node::Bool(false) => hash.update(b"f"),
        Node::Number(number) => hash_bytes(hash, b'n', number.trimmed_text().as_bytes()),
        Node::String(string) => hash_bytes(hash, b's', string),
        Node::Array(array) => {
            hash_header(hash, b'[', array.len());
            allocator::push(stack, Remaining::Elements(Box::new(value.children())));
        }
        Node::Object(_) => {
            let mut keys = allocator::with_capacity(value.children().count());
            keys.extend(value.children().map(|(key, _)| key));
            keys.sort_unstable();
            hash_header(hash, b'{', keys.len());
            allocator::push(stack, Remaining::Members(value, keys.into_iter()));
        }
    }
}

fn hash_bytes(hash: &mut Sha256, tag: u8, content: &[u8]) {
    hash_header(hash, tag, content.len());
    hash.update(content);
}

/// Hashes a type tag and a length. The length prefix prevents different values from producing the same hash input.
fn hash_header(hash: &mut Sha256, tag: u8, length: usize) {
    hash.update([tag]);
    hash.update((length as u64).to_be_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::json::tests::parse;

    #[test]
    fn digests_match_those_stored_by_0_1_0() {
        let digest =
            |key: &[u8], text| compute(View::new(parse(text)), &[b"shop", b"digest:v1", key]);
        assert_eq!(
            digest(
                b"d-1",
                r#"{"n":1e400,"m":12e-35,"s":"é","a":[1,2,{"x":null}]}"#
            ),
            "8f3e30d46213e40cedcbd1dec9f7288daddb8e85104efee277de058c9ecf27c7"
        );
        assert_eq!(
            digest(b"d-2", r#"{"n":12.5}"#),
            "b6bfc8760c3e4847b9a89192d5c3186beea39dc28d198d7fb50fe06be0ce061e"
        );
        assert_eq!(
            digest(b"d-1", r#"{"r":1}"#),
            "4eb646a97e24a10c7c04e092f3513a83173e461e8a7a37148870b9e0258142d3"
        );
    }

    #[test]
    fn exponent_notation_does_not_change_the_digest() {
        let digest = |text: &str| compute(View::new(parse(text)), &[]);
        for (short, full) in [
            ("12e3000", format!("12{}", "0".repeat(3000))),
            ("-1e1024", format!("-1{}", "0".repeat(1024))),
            ("-12e-3000", format!("-0.{}12", "0".repeat(2998))),
        ] {
            assert_eq!(digest(short), digest(&full), "{short}");
        }
        assert_ne!(digest("1e100"), digest("1e101"));
    }

    #[test]
    fn only_equal_values_have_equal_digests() {
        let digest = |text| compute(View::new(parse(text)), &[]);
        assert_eq!(digest(r#"{"a":1,"b":[2]}"#), digest(r#"{"b":[2],"a":1}"#));
        let values = [
            "null",
            "false",
            "0",
            "\"\"",
            "[]",
            "{}",
            "[[]]",
            "[[],[]]",
            "[1,2]",
            "[12]",
            r#"{"a":{}}"#,
            r#"["a",{}]"#,
            "\"1\"",
            "1",
            "[2,1]",
        ];
        let mut digests: Vec<_> = values.iter().map(|text| digest(text)).collect();
        digests.sort();
        digests.dedup();
        assert_eq!(digests.len(), values.len());
    }
}
