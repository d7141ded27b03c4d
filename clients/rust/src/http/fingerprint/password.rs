//! Finds a password in a request. Without a secret, its digest would let a reader of the tables test guesses.
//! These rules select the slow digest, so a change would make retries mismatch.

use std::borrow::Cow;

use memchr::{memchr_iter, memchr2_iter};
use percent_encoding::percent_decode;

use super::form;

const WORDS: [&str; 3] = ["password", "passwd", "passphrase"];
const FLAG_PREFIXES: [&str; 6] = ["require", "requires", "need", "needs", "has", "show"];
const FLAG_VALUES: [&str; 11] = ["", "on", "off", "true", "false", "yes", "no", "always", "never", "0", "1"];
/// This much of a value is enough for [`in_field`], because every flag is shorter.
pub(super) const VALUE_BYTES: usize = 8;
/// A shorter number is a setting, such as a minimum length.
const MIN_DIGITS: usize = 4;

pub(super) fn in_field(name: &[u8], value: &[u8]) -> bool {
    is_password_name(name) && !is_one_of(value, &FLAG_VALUES)
}

/// Searches a query or a URL-encoded body.
pub(super) fn in_form(form: &[u8]) -> bool {
    let decode = |text| Cow::from(percent_decode(text));
    form::fields(form).any(|(name, value)| in_field(&decode(name), &decode(value)))
}

/// Looks at the text around each colon. A parser would stop at the first error, but an invalid body is hashed too.
pub(super) fn in_json(body: &[u8]) -> bool {
    let is_quote = |byte: &u8| *byte == b'"';
    let is_password = |colon: usize| {
        let name = body[..colon].trim_ascii_end().strip_suffix(b"\"")?.rsplit(is_quote).next()?;
        Some(match body[colon + 1..].trim_ascii_start() {
            [b'"', text @ ..] => in_field(name, text[..text.len().min(VALUE_BYTES)].split(is_quote).next()?),
            number => is_password_name(name) && number.get(..MIN_DIGITS)?.iter().all(u8::is_ascii_digit),
        })
    };
    // Most bodies have none of the words, and finding that out is faster than looking at each colon.
    let is_word = |at: usize| body.get(at..at + 4).is_some_and(|text| text.eq_ignore_ascii_case(b"pass"));
    memchr2_iter(b'p', b'P', body).any(is_word) && memchr_iter(b':', body).any(|at| is_password(at) == Some(true))
}

/// Accepts names such as `newPassword`, `password2` and `user[password]`, but not `show_password`.
fn is_password_name(name: &[u8]) -> bool {
    let name = without_last(without_last(name, b"]"), b"12");
    WORDS.iter().any(|word| {
        let (prefix, end) = name.split_at(name.len().saturating_sub(word.len()));
        let prefix = without_last(prefix, b"_-").rsplit(|byte| *byte == b'[').next().unwrap_or_default();
        end.eq_ignore_ascii_case(word.as_bytes()) && !is_one_of(prefix, &FLAG_PREFIXES)
    })
}

/// Removes the last byte if it is one of `optional`.
fn without_last<'a>(text: &'a [u8], optional: &[u8]) -> &'a [u8] {
    text.split_last().filter(|(last, _)| optional.contains(last)).map_or(text, |(_, rest)| rest)
}

fn is_one_of(text: &[u8], words: &[&str]) -> bool {
    words.iter().any(|word| text.eq_ignore_ascii_case(word.as_bytes()))
}
