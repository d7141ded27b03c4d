//! The digest of a JSON document in canonical form.
//!
//! `serde_json::Value` would round numbers, reject unpaired surrogates and take over 30 times the size of the body.
//! Instead, one pass records the order of each object's members, and a second pass hashes the original text.

use std::cmp::Reverse;
use std::ops::Range;

use serde::de::IgnoredAny;
use sha2::{Digest, Sha256};

const MAX_DEPTH: usize = 200;

/// Returns `None` if the body is not valid JSON or is nested too deeply. Its length must fit in 29 bits, because
/// offsets have 32 bits, and escaping can make a name six times as long.
pub(super) fn digest(body: &[u8]) -> Option<Sha256> {
    let text = str::from_utf8(body).ok()?;
    // The rest of this module relies on the validation.
    serde_json::from_str::<IgnoredAny>(text).ok()?;
    let mut document = Document { text, objects: Vec::new(), members: Vec::new() };
    let start = document.skip_space(0);
    document.index(start, 0)?;
    document.objects.sort_unstable_by_key(|object| object.text.start);
    let mut hash = Sha256::new();
    document.write(start, &mut hash);
    Some(hash)
}

/// Offsets are stored in 32 bits to halve the memory.
struct Document<'a> {
    text: &'a str,
    /// The objects that have several members.
    objects: Vec<Object>,
    /// The offsets of those members in `text`, in canonical order.
    members: Vec<u32>,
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
            b'"' => return Some(self.string(start, &mut |_| {})),
            b'[' | b'{' => {}
            _ => return Some(self.scalar_end(start)),
        }
        let (mut at, mut members) = (self.skip_space(start + 1), Vec::new());
        while !matches!(self.byte(at), b']' | b'}') {
            if self.byte(start) == b'{' {
                members.push(at as u32);
                at = self.next_item(self.string(at, &mut |_| {}));
            }
            let end = self.index(at, depth + 1)?;
            at = self.next_item(end);
        }
        if members.len() > 1 {
            let first = self.members.len() as u32;
            self.append_sorted(members);
            self.objects.push(Object { text: start as u32..at as u32 + 1, members: first..self.members.len() as u32 });
        }
        Some(at + 1)
    }

    /// Sorts members by their canonical names, and keeps the last of each name.
    fn append_sorted(&mut self, members: Vec<u32>) {
        let mut names = Vec::new();
        let with_name = |member: u32| {
            let start = names.len() as u32;
            self.string(member as usize, &mut |bytes| names.extend_from_slice(bytes));
            (start..names.len() as u32, member)
        };
        let mut members: Vec<_> = members.into_iter().map(with_name).collect();
        let name = |range: &Range<u32>| &names[widen(range)];
        members.sort_unstable_by_key(|(range, member)| (name(range), Reverse(*member)));
        members.dedup_by_key(|(range, _)| name(range));
        self.members.extend(members.into_iter().map(|(_, member)| member));
    }

    /// Hashes the value that starts at `start`, and returns its end.
    fn write(&self, start: usize, hash: &mut Sha256) -> usize {
        let find = || self.objects.binary_search_by_key(&start, |object| object.text.start as usize).ok();
        let first = self.byte(start);
        match (first, (first == b'{').then(find).flatten()) {
            (b'"', _) => self.string(start, &mut |bytes| hash.update(bytes)),
            (_, Some(found)) => {
                let object = &self.objects[found];
                for (index, &member) in self.members[widen(&object.members)].iter().enumerate() {
                    hash.update(if index == 0 { "{" } else { "," });
                    let name_end = self.write(member as usize, hash);
                    hash.update(":");
                    self.write(self.next_item(name_end), hash);
                }
                hash.update("}");
                object.text.end as usize
            }
            (b'[' | b'{', None) => {
                hash.update([first]);
                let mut at = start + 1;
                loop {
                    at = self.skip_space(at);
                    match self.byte(at) {
                        punctuation @ (b',' | b':' | b']' | b'}') => {
                            hash.update([punctuation]);
                            at += 1;
                            if matches!(punctuation, b']' | b'}') {
                                return at;
                            }
                        }
                        _ => at = self.write(at, hash),
                    }
                }
            }
            _ => {
                let end = self.scalar_end(start);
                hash.update(&self.text[start..end]);
                end
            }
        }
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
