//! The digest of a JSON document in canonical form.
//!
//! `serde_json::Value` would round numbers, reject unpaired surrogates and take over 30 times the size of the body.
//! Instead, one pass records the order of each object's members, and a second pass hashes the original text.

use std::cmp::Reverse;
use std::mem;
use std::ops::Range;

use memchr::memchr_iter;
use serde::de::IgnoredAny;
use sha2::{Digest, Sha256};

const MAX_DEPTH: usize = 200;
const BUFFER_BYTES: usize = 4096;

/// Returns `None` if the body is not valid JSON or is nested too deeply. Its length must fit in 29 bits, because
/// offsets have 32 bits, and escaping can make a name six times as long.
pub(super) fn digest(body: &[u8]) -> Option<Sha256> {
    let text = str::from_utf8(body).ok()?;
    // The rest of this module relies on the validation.
    serde_json::from_str::<IgnoredAny>(text).ok()?;
    let mut document = Document { text, ..Document::default() };
    let start = document.skip_space(0);
    document.index(start, 0)?;
    document.objects.sort_unstable_by_key(|object| object.text.start);
    let mut output = Output { hash: Sha256::new(), buffer: Vec::with_capacity(BUFFER_BYTES), next_object: 0 };
    document.write(start, &mut output);
    Some(output.hash.chain_update(output.buffer))
}

/// Collects the tokens, because hashing each one separately takes several times as long.
struct Output {
    hash: Sha256,
    buffer: Vec<u8>,
    /// The index after that of the latest object. The next one is usually there.
    next_object: usize,
}

impl Output {
    #[inline(always)]
    fn push(&mut self, bytes: &[u8]) {
        if self.buffer.len() + bytes.len() <= BUFFER_BYTES {
            self.buffer.extend_from_slice(bytes);
        } else {
            self.hash.update(&self.buffer);
            self.hash.update(bytes);
            self.buffer.clear();
        }
    }
}

/// Offsets are stored in 32 bits to halve the memory.
#[derive(Default)]
struct Document<'a> {
    text: &'a str,
    /// The objects that have several members.
    objects: Vec<Object>,
    /// The offsets of those members in `text`, in canonical order.
    members: Vec<u32>,
    /// The members of the objects that `index` has not left yet: each one's place in `names`, and its offset.
    open_members: Vec<(Range<u32>, u32)>,
    /// The canonical names of those members.
    names: Vec<u8>,
}

struct Object {
    text: Range<u32>,
    members: Range<u32>,
}

impl Document<'_> {
    /// Records the objects in the value that starts at `start`, and returns the value's end.
    fn index(&mut self, start: usize, depth: usize) -> Option<usize> {
        match self.byte(start) {
            _ if depth > MAX_DEPTH => return None,
            b'"' => return Some(self.string_end(start)),
            b'[' | b'{' => {}
            _ => return Some(self.scalar_end(start)),
        }
        let (mut at, outer_members, outer_names) =
            (self.skip_space(start + 1), self.open_members.len(), self.names.len());
        while !matches!(self.byte(at), b']' | b'}') {
            if self.byte(start) == b'{' {
                let mut names = mem::take(&mut self.names);
                let name_start = names.len() as u32;
                let end = self.string(at, &mut |bytes| names.extend_from_slice(bytes));
                self.open_members.push((name_start..names.len() as u32, at as u32));
                (self.names, at) = (names, self.next_item(end));
            }
            let end = self.index(at, depth + 1)?;
            at = self.next_item(end);
        }
        if self.open_members.len() > outer_members + 1 {
            let first = self.members.len() as u32;
            self.append_sorted(outer_members);
            self.objects.push(Object { text: start as u32..at as u32 + 1, members: first..self.members.len() as u32 });
        }
        self.open_members.truncate(outer_members);
        self.names.truncate(outer_names);
        Some(at + 1)
    }

    /// Sorts the open members from `first` on by their canonical names, and keeps the last of each name.
    fn append_sorted(&mut self, first: usize) {
        let (members, name) = (&mut self.open_members[first..], |range: &Range<u32>| &self.names[widen(range)]);
        members.sort_unstable_by_key(|(range, member)| (name(range), Reverse(*member)));
        let same_names = members.chunk_by(|(one, _), (other, _)| name(one) == name(other));
        self.members.extend(same_names.map(|same| same[0].1));
    }

    /// Returns the object that starts at `start`, if it has several members.
    fn object(&self, start: usize, output: &mut Output) -> Option<&Object> {
        let found = match self.objects.get(output.next_object) {
            Some(next) if next.text.start as usize == start => output.next_object,
            _ => self.objects.binary_search_by_key(&start, |object| object.text.start as usize).ok()?,
        };
        output.next_object = found + 1;
        Some(&self.objects[found])
    }

    /// Writes the value that starts at `start`, and returns its end.
    fn write(&self, start: usize, output: &mut Output) -> usize {
        let first = self.byte(start);
        match (first, (first == b'{').then(|| self.object(start, output)).flatten()) {
            (b'"', _) => self.string(start, &mut |bytes| output.push(bytes)),
            (_, Some(object)) => {
                for (index, &member) in self.members[widen(&object.members)].iter().enumerate() {
                    output.push(&[if index == 0 { b'{' } else { b',' }]);
                    let name_end = self.string(member as usize, &mut |bytes| output.push(bytes));
                    output.push(b":");
                    self.write(self.next_item(name_end), output);
                }
                output.push(b"}");
                object.text.end as usize
            }
            (b'[' | b'{', None) => {
                output.push(&[first]);
                let mut at = start + 1;
                loop {
                    at = self.skip_space(at);
                    match self.byte(at) {
                        punctuation @ (b',' | b':' | b']' | b'}') => {
                            output.push(&[punctuation]);
                            at += 1;
                            if matches!(punctuation, b']' | b'}') {
                                return at;
                            }
                        }
                        _ => at = self.write(at, output),
                    }
                }
            }
            _ => {
                let end = self.scalar_end(start);
                output.push(&self.text.as_bytes()[start..end]);
                end
            }
        }
    }

    /// A string ends at the first quote that follows an even number of backslashes.
    fn string_end(&self, start: usize) -> usize {
        let rest = &self.text.as_bytes()[start + 1..];
        let is_end = |&at: &usize| rest[..at].iter().rev().take_while(|&&byte| byte == b'\\').count() % 2 == 0;
        memchr_iter(b'"', rest).find(is_end).map_or(self.text.len(), |at| start + at + 2)
    }

    /// Passes the canonical form of the string that starts at `start` to `output`, and returns the string's end.
    fn string(&self, start: usize, output: &mut impl FnMut(&[u8])) -> usize {
        let (mut copied, mut at) = (start, start + 1);
        loop {
            at = self.skip(at, |byte| byte <= b'~' && byte != b'"' && byte != b'\\');
            match (self.byte(at), self.byte(at + 1)) {
                (b'"', _) => {
                    output(&self.text.as_bytes()[copied..=at]);
                    return at + 1;
                }
                // The other escapes are already canonical.
                (b'\\', escape) if escape != b'u' && escape != b'/' => at += 2,
                _ => {
                    output(&self.text.as_bytes()[copied..at]);
                    at = self.character(at, output);
                    copied = at;
                }
            }
        }
    }

    /// Like `string`, for `\uXXXX`, `\/` or a character above `~`.
    fn character(&self, start: usize, output: &mut impl FnMut(&[u8])) -> usize {
        let rest = &self.text[start..];
        if rest.starts_with("\\u") {
            write_unit(u16::from_str_radix(&rest[2..6], 16).unwrap_or_default(), output);
            start + 6
        } else if rest.starts_with("\\/") {
            output(b"/");
            start + 2
        } else {
            let character = rest.chars().next().unwrap_or_default();
            character.encode_utf16(&mut [0; 2]).iter().for_each(|&unit| write_unit(unit, output));
            start + character.len_utf8()
        }
    }

    /// Skips a comma or colon, if there is one, and the white space around it.
    fn next_item(&self, at: usize) -> usize {
        self.skip(at, |byte| byte.is_ascii_whitespace() || byte == b',' || byte == b':')
    }

    fn scalar_end(&self, at: usize) -> usize {
        self.skip(at, |byte| byte.is_ascii_alphanumeric() || b"+-.".contains(&byte))
    }

    fn skip_space(&self, at: usize) -> usize {
        self.skip(at, |byte| byte.is_ascii_whitespace())
    }

    fn skip(&self, at: usize, skipped: impl Fn(u8) -> bool) -> usize {
        at + self.text.as_bytes()[at..].iter().take_while(|&&byte| skipped(byte)).count()
    }

    fn byte(&self, at: usize) -> u8 {
        self.text.as_bytes().get(at).copied().unwrap_or_default()
    }
}

/// Writes one UTF-16 code unit.
#[inline(always)]
fn write_unit(unit: u16, output: &mut impl FnMut(&[u8])) {
    let digit = |shift: u16| b"0123456789abcdef"[usize::from((unit >> shift) & 15)];
    match u8::try_from(unit) {
        Ok(byte @ (b'"' | b'\\')) => output(&[b'\\', byte]),
        Ok(byte @ b' '..=b'~') => output(&[byte]),
        Ok(8) => output(b"\\b"),
        Ok(12) => output(b"\\f"),
        Ok(b'\n') => output(b"\\n"),
        Ok(b'\r') => output(b"\\r"),
        Ok(b'\t') => output(b"\\t"),
        _ => output(&[b'\\', b'u', digit(12), digit(8), digit(4), digit(0)]),
    }
}

fn widen(range: &Range<u32>) -> Range<usize> {
    range.start as usize..range.end as usize
}
