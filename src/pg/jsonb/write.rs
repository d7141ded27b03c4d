//! Writes the binary form of `jsonb`, byte for byte as the server does.
//!
//! The server's builder first creates a tree that takes 32 to 72 bytes per value. To save that memory, this writer
//! makes two passes: one to measure the value, and one to fill a buffer of exactly that size.

use crate::pg::jsonb::read::{Node, SIZE_MASK, WORD, entry, header};
use crate::pg::memory::allocator;
use core::fmt;

/// The largest value that the format can hold, in bytes.
pub(super) const MAX_BYTES: usize = SIZE_MASK as usize;

/// Serializes exactly one top-level value.
pub struct Writer<'b> {
    /// The output, initially zeroed. It is empty during the measuring pass.
    buffer: &'b mut [u8],
    length: usize,
    /// The containers that have been begun and not yet ended, outermost first.
    stack: Vec<OpenContainer>,
}

struct OpenContainer {
    /// The byte offsets in the buffer of the first entry, of the first child's data, and of the next child's data.
    entries_start: usize,
    data_start: usize,
    child_start: usize,
    entries_written: usize,
}

impl<'b> Writer<'b> {
    /// Runs `write` on a zeroed buffer, or on an empty one to measure. Returns the size in bytes.
    pub(super) fn run(buffer: &'b mut [u8], write: impl Fn(&mut Writer<'_>)) -> usize {
        let mut writer = Writer {
            buffer,
            length: 0,
            stack: Vec::new(),
        };
        write(&mut writer);
        // `write` must have written a complete value, and the same number of bytes as in the measuring pass.
        assert!(writer.stack.is_empty() && writer.length > 0);
        assert!(writer.buffer.is_empty() || writer.buffer.len() == writer.length);
        writer.length
    }

    /// Begins an array. Write `length` values, then call [`Writer::end`].
    pub fn begin_array(&mut self, length: usize) {
        self.begin_container(header::ARRAY | length as u32, length);
    }

    /// Begins an object with these keys, which must be in `key_order`. Write their values, then call [`Writer::end`].
    pub fn begin_object<'k>(&mut self, keys: impl Iterator<Item = &'k [u8]> + Clone) {
        let length = keys.clone().count();
        self.begin_container(header::OBJECT | length as u32, 2 * length);
        keys.for_each(|key| self.value(Node::String(key)));
    }

    /// Ends the innermost array or object. Panics unless all its children have been written.
    pub fn end(&mut self) {
        // The entries end where the data starts, so the container is full once the written entries reach that offset.
        let is_full = |container: OpenContainer| {
            container.entries_start + WORD * container.entries_written == container.data_start
        };
        assert!(self.stack.pop().is_some_and(is_full));
        self.add_entry(entry::CONTAINER);
    }

    /// Writes `node` as the next child, or as the top-level value. It is copied unchanged, so numbers keep their scale.
    pub fn value(&mut self, node: Node<'_>) {
        if self.stack.is_empty() && node.container().is_none() {
            // A top-level scalar is stored as a one-element array.
            self.begin_container(header::ARRAY | header::SCALAR | 1, 1);
            self.value(node);
            return self.end();
        }
        let (kind, bytes): (u32, &[u8]) = match node {
            Node::Null => (entry::NULL, &[]),
            Node::Bool(false) => (entry::FALSE, &[]),
            Node::Bool(true) => (entry::TRUE, &[]),
            Node::String(string) => (entry::STRING, string),
            Node::Number(number) => (entry::NUMBER, number.varlena()),
            Node::Array(inner) | Node::Object(inner) => (entry::CONTAINER, inner.bytes()),
        };
        if matches!(kind, entry::NUMBER | entry::CONTAINER) {
            self.length = self.length.next_multiple_of(WORD);
        }
        self.write_at(self.length, bytes);
        self.length += bytes.len();
        self.add_entry(kind);
    }

    /// Writes a container's header, and leaves room for its entries.
    fn begin_container(&mut self, header: u32, entry_count: usize) {
        let start = self.length.next_multiple_of(WORD);
        self.write_at(start, &header.to_ne_bytes());
        self.length = start + WORD * (1 + entry_count);
        let container = OpenContainer {
            entries_start: start + WORD,
            data_start: self.length,
            child_start: self.length,
            entries_written: 0,
        };
        allocator::push(&mut self.stack, container);
    }

    /// Writes the parent container's entry for the child that was just written; the top-level value has none. The entry
    /// holds the child's type and length, but every 32nd entry holds the end offset instead of the length.
    fn add_entry(&mut self, kind: u32) {
        let Some(parent) = self.stack.last_mut() else {
            return;
        };
        let size = if parent.entries_written % entry::OFFSET_STRIDE == 0 {
            entry::HAS_OFFSET | (self.length - parent.data_start) as u32
        } else {
            (self.length - parent.child_start) as u32
        };
        let offset = parent.entries_start + WORD * parent.entries_written;
        parent.entries_written += 1;
        parent.child_start = self.length;
        self.write_at(offset, &(kind | size).to_ne_bytes());
    }

    /// Copies `bytes` into the buffer. Does nothing during the measuring pass.
    fn write_at(&mut self, offset: usize, bytes: &[u8]) {
        if !self.buffer.is_empty() {
            self.buffer[offset..offset + bytes.len()].copy_from_slice(bytes);
        }
    }
}

/// A `jsonb` value that outlives memory contexts, such as the default values of a cached contract.
#[derive(PartialEq, Eq)]
pub struct OwnedJson(Vec<u8>);

impl OwnedJson {
    /// Builds a value by calling `write` twice: first to measure it, then to write it. The value must be smaller than
    /// 256 MiB.
    pub fn build(write: impl Fn(&mut Writer<'_>)) -> Self {
        let size = Writer::run(&mut [], &write);
        assert!(size <= MAX_BYTES);
        let mut bytes = allocator::with_capacity(size);
        bytes.resize(size, 0);
        Writer::run(&mut bytes, &write);
        OwnedJson(bytes)
    }

    pub fn copy(node: Node<'_>) -> Self {
        Self::build(|writer| writer.value(node))
    }

    pub fn node(&self) -> Node<'_> {
        Node::from_container(&self.0)
    }
}

impl Clone for OwnedJson {
    fn clone(&self) -> Self {
        Self::copy(self.node())
    }
}

impl fmt::Debug for OwnedJson {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "OwnedJson({} bytes)", self.0.len())
    }
}
