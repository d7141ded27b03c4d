//! The digest of name and value pairs.

use percent_encoding::percent_decode;
use sha2::{Digest, Sha256};

/// Escaped pairs in one buffer, because an allocation per pair would take many times the size of the body.
#[derive(Default)]
pub(super) struct Pairs {
    /// Each pair as `name=value&`.
    text: Vec<u8>,
    starts: Vec<usize>,
}

impl Pairs {
    pub fn push(&mut self, name: impl Iterator<Item = u8>, value: impl Iterator<Item = u8>) {
        self.starts.push(self.text.len());
        self.text.extend(escape(name).chain(*b"=").chain(escape(value)).chain(*b"&"));
    }

    /// Hashes the pairs in the order of their names. Pairs with the same name keep their order.
    pub fn digest(self) -> Sha256 {
        let Self { text, mut starts } = self;
        let up_to = |end: u8, start: usize| text[start..].iter().take_while(move |&&byte| byte != end);
        starts.sort_unstable_by(|&a, &b| up_to(b'=', a).cmp(up_to(b'=', b)).then(a.cmp(&b)));
        let mut hash = Sha256::new();
        for (index, &start) in starts.iter().enumerate() {
            hash.update(if index > 0 { "&" } else { "" });
            hash.update(&text[start..start + up_to(b'&', start).count()]);
        }
        hash
    }
}

/// Hashes a query or a URL-encoded body.
pub(super) fn digest(form: &[u8]) -> Sha256 {
    let form: Vec<u8> = form.iter().map(|&byte| if byte == b'+' { b' ' } else { byte }).collect();
    let mut pairs = Pairs::default();
    for (name, value) in fields(&form) {
        pairs.push(percent_decode(name), percent_decode(value));
    }
    pairs.digest()
}

/// Splits a query or a URL-encoded body into names and values, without decoding them.
pub(super) fn fields(form: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    form.split(|&byte| byte == b'&').filter(|pair| !pair.is_empty()).map(|pair| {
        let mut halves = pair.splitn(2, |&byte| byte == b'=');
        (halves.next().unwrap_or_default(), halves.next().unwrap_or_default())
    })
}

/// Percent-encodes all but letters, digits and `_.~/-`. Both branches use an array of three, to have the same type.
pub(super) fn escape(bytes: impl Iterator<Item = u8>) -> impl Iterator<Item = u8> {
    const DIGITS: &[u8; 16] = b"0123456789ABCDEF";
    bytes.flat_map(|byte| {
        if byte.is_ascii_alphanumeric() || b"_.~/-".contains(&byte) {
            [byte; 3].into_iter().take(1)
        } else {
            [b'%', DIGITS[usize::from(byte >> 4)], DIGITS[usize::from(byte & 15)]].into_iter().take(3)
        }
    })
}

pub(super) fn hex(bytes: impl IntoIterator<Item = u8>) -> String {
    let digits = bytes.into_iter().flat_map(|byte| [byte >> 4, byte & 15]);
    digits.filter_map(|digit| char::from_digit(digit.into(), 16)).collect()
}
