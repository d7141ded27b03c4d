//! Computes the text length and nesting depth of a `jsonb` value without converting it to text.
//!
//! The text form of a small value can exceed 1 GB, which the server cannot return or dump.

use crate::pg::jsonb::Node;
use crate::pg::memory::allocator;
use crate::value::Json;

/// The size of a value's text.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Printed {
    /// The length in bytes.
    pub bytes: usize,
    /// The depth of nested arrays and objects.
    pub levels: usize,
}

/// The maximum number of text bytes per byte of `jsonb`. In the worst case, a number with 131,072 digits before the
/// point and 16,383 after it takes sixteen bytes.
pub const MAX_PRINTED: usize = 9_217;

/// The minimum number of `jsonb` bytes per nesting level: an entry and a header.
pub const MIN_LEVEL: usize = 8;

/// Whether the value's binary size alone proves that it is within the limits.
pub fn surely_fits(json: Json<'_>, most: Printed) -> bool {
    let size = json.image().len();
    size.saturating_mul(MAX_PRINTED) <= most.bytes && size / MIN_LEVEL <= most.levels
}

/// Measures a value.
pub fn printed(json: Json<'_>) -> Printed {
    let root = Node::of(json);
    let mut printed = Printed {
        bytes: own_length(root),
        levels: usize::from(root.container().is_some()),
    };
    let (mut children, mut ancestors) = (root.children(), Vec::new());
    loop {
        while let Some((key, child)) = children.next() {
            printed.bytes += escaped_length(key) + own_length(child);
            if child.container().is_some() {
                allocator::push(
                    &mut ancestors,
                    core::mem::replace(&mut children, child.children()),
                );
                printed.levels = printed.levels.max(ancestors.len() + 1);
            }
        }
        match ancestors.pop() {
            Some(siblings) => children = siblings,
            None => return printed,
        }
    }
}

/// The length of a scalar, or of a container's punctuation.
#[inline]
fn own_length(node: Node<'_>) -> usize {
    let list = |length: usize| "[]".len() + ", ".len() * length.saturating_sub(1);
    match node {
        Node::Null | Node::Bool(true) => "true".len(),
        Node::Bool(false) => "false".len(),
        Node::Number(number) => number.printed(),
        Node::String(string) => 2 + escaped_length(string),
        Node::Array(array) => list(array.len()),
        Node::Object(object) => list(object.len()) + r#""": "#.len() * object.len(),
    }
}

/// The length of a string with its escapes, without quotes.
fn escaped_length(content: &[u8]) -> usize {
    let is_escaped = |byte: u8| byte < b' ' || byte == b'"' || byte == b'\\';
    let plain = content.len();
    // Most strings have no escapes; the compiler vectorizes this loop.
    if !content
        .iter()
        .fold(false, |any, &byte| any | is_escaped(byte))
    {
        return plain;
    }
    let more = content.iter().map(|&byte| match byte {
        b'"' | b'\\' | b'\n' | b'\r' | b'\t' | 8 | 12 => 1,
        0..b' ' => 5,
        _ => 0,
    });
    plain + more.sum::<usize>()
}
