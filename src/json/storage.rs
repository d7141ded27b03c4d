//! The storage modes for requests and responses, and the truncation of stored error texts.

use crate::limits::{MAX_REFUSAL_BYTES, MIN_REFUSAL_BYTES};
use crate::pg::memory::allocator;
use serde::{Deserialize, Serialize};

/// How much of a request or response a record stores: the contract's `keep_request` or `keep_response`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum StorageMode {
    #[default]
    Whole,
    /// The body is stored with the values at the contract's redacted paths replaced by `"[redacted]"`.
    Redacted,
    /// Only a SHA-256 digest of the body is stored.
    Digest,
    Nothing,
}

/// The JSON object that is stored in place of a response when `keep_response` is `digest`.
#[derive(Serialize)]
pub struct StoredDigest {
    pub sha256: String,
}

/// The suffix that marks a truncated text.
const CUT: &str = " [truncated]";

/// Truncates an error's texts, such as its message, detail and hint, so that together they fit in `max_bytes` bytes.
/// `max_bytes` is first clamped to the limits on a refusal. Returns `None` for each text that needs no truncation.
pub fn truncate_texts<const N: usize>(texts: [&[u8]; N], max_bytes: usize) -> [Option<String>; N] {
    let mut left = max_bytes.clamp(MIN_REFUSAL_BYTES, MAX_REFUSAL_BYTES);
    texts.map(|text| {
        // Keep a text that is no longer than the suffix `CUT`, because truncating it would not make it shorter.
        let stored = (text.len() > left.max(CUT.len())).then(|| cut(text, left));
        left = left.saturating_sub(text.len());
        stored
    })
}

/// Truncates a text at a character boundary, to `max_bytes` bytes including the suffix.
fn cut(text: &[u8], max_bytes: usize) -> String {
    let start = &text[..max_bytes.saturating_sub(CUT.len())];
    let whole = match core::str::from_utf8(start) {
        Ok(whole) => whole,
        Err(error) => core::str::from_utf8(&start[..error.valid_up_to()]).unwrap_or_default(),
    };
    let mut truncated = String::new();
    allocator::reserve(|| truncated.try_reserve_exact(whole.len() + CUT.len()));
    truncated + whole + CUT
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_text_is_cut_between_characters() {
        for (character, bytes) in [("x", 1), ("é", 2), ("€", 3), ("😀", 4)] {
            let text = character.repeat(MIN_REFUSAL_BYTES);
            let [cut] = truncate_texts([format!("x{text}").as_bytes()], 1);
            let cut = cut.expect("a cut text");
            let start = cut.strip_suffix(CUT).expect("the mark");
            assert_eq!(start.replace(character, "").trim_start_matches('x'), "");
            assert!(cut.len() <= MIN_REFUSAL_BYTES && cut.len() + bytes > MIN_REFUSAL_BYTES);
        }
    }

    #[test]
    fn the_texts_share_one_size_limit() {
        let text = "x".repeat(6000);
        let lengths = |max_bytes| {
            truncate_texts(
                [text.as_bytes(), text.as_bytes(), b"thirteen long"],
                max_bytes,
            )
            .map(|stored| stored.map(|text| text.len()))
        };
        assert_eq!(lengths(0), [None, Some(2192), Some(CUT.len())]);
        assert_eq!(lengths(12_000), [None, None, Some(CUT.len())]);
        assert_eq!(lengths(12_013), [None; 3]);
        let short = truncate_texts([text.as_bytes(), text.as_bytes(), b"twelve bytes"], 0);
        assert_eq!(short[2], None);
    }
}
