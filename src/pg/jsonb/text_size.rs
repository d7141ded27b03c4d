//! Computes the text length and nesting depth of a `jsonb` value without converting it to text.
//!
//! The text form of a small value can exceed 1 GB, which the server cannot return or dump.

use crate::pg::jsonb::Node;
use crate::pg::memory::allocator;
use crate::value::Json;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TextSize {
    pub bytes: usize,
    /// The depth of nested arrays and objects.
    pub levels: usize,
    /// Whether the value contains NaN or an infinity, whose text is not JSON.
    pub has_special_number: bool,
}

/// Measures the text of `json`. Uses a stack of iterators instead of recursion, which deep nesting could overflow.
pub fn measure(json: Json<'_>) -> TextSize {
    let root = Node::from_json(json);
    let mut size = TextSize {
        bytes: shallow_length(root),
        levels: usize::from(root.container().is_some()),
        has_special_number: is_special_number(root),
    };
    let (mut children, mut ancestors) = (root.children(), Vec::new());
    loop {
        while let Some((key, child)) = children.next() {
            size.bytes += escaped_length(key) + shallow_length(child);
            size.has_special_number |= is_special_number(child);
            if child.container().is_some() {
                let siblings = core::mem::replace(&mut children, child.children());
                allocator::push(&mut ancestors, siblings);
                size.levels = size.levels.max(ancestors.len() + 1);
            }
        }
        match ancestors.pop() {
            Some(siblings) => children = siblings,
            None => return size,
        }
    }
}

fn is_special_number(node: Node<'_>) -> bool {
    matches!(node, Node::Number(number) if number.special().is_some())
}

/// The text length of a scalar, or of a container's brackets, separators and key quotes, in bytes.
#[inline]
fn shallow_length(node: Node<'_>) -> usize {
    const QUOTES: usize = 2;
    let punctuation = |count: usize| "[]".len() + ", ".len() * count.saturating_sub(1);
    match node {
        Node::Null => "null".len(),
        Node::Bool(true) => "true".len(),
        Node::Bool(false) => "false".len(),
        Node::Number(number) => number.text_size(),
        Node::String(string) => QUOTES + escaped_length(string),
        Node::Array(array) => punctuation(array.len()),
        Node::Object(object) => punctuation(object.len()) + (QUOTES + ": ".len()) * object.len(),
    }
}

/// The length of a string with its escapes, without quotes.
fn escaped_length(content: &[u8]) -> usize {
    let is_escaped = |byte: u8| byte < b' ' || byte == b'"' || byte == b'\\';
    // Most strings have no escapes, so check that first. Unlike `any`, this fold has no early exit, and is vectorized.
    let has_escapes = content.iter().fold(false, |any, &b| any | is_escaped(b));
    if !has_escapes {
        return content.len();
    }
    let extra_bytes = content.iter().map(|&byte| match byte {
        b'"' | b'\\' | b'\n' | b'\r' | b'\t' | b'\x08' | b'\x0C' => 1,
        0..b' ' => r"\u0000".len() - 1,
        _ => 0,
    });
    content.len() + extra_bytes.sum::<usize>()
}
