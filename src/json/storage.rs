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
const SUFFIX: &str = " [truncated]";

/// Truncates an error's texts, such as its message, detail and hint, to a total of `max_bytes`, which is first clamped
/// to its allowed range. Earlier texts take precedence. Returns `None` for each text that needs no truncation.
pub fn truncate_texts<const N: usize>(texts: [&[u8]; N], max_bytes: usize) -> [Option<String>; N] {
    let mut remaining = max_bytes.clamp(MIN_REFUSAL_BYTES, MAX_REFUSAL_BYTES);
    texts.map(|text| {
        // Keep a text that is no longer than `SUFFIX`, because truncating it would not make it shorter.
        let is_too_long = text.len() > remaining.max(SUFFIX.len());
        let truncated = is_too_long.then(|| cut(text, remaining));
        remaining = remaining.saturating_sub(text.len());
        truncated
    })
}

/// Truncates a text at a character boundary, to `max_bytes` bytes including the suffix.
fn cut(text: &[u8], max_bytes: usize) -> String {
    let prefix = &text[..max_bytes.saturating_sub(SUFFIX.len())];
    let valid = match core::str::from_utf8(prefix) {
        Ok(valid) => valid,
        Err(error) => core::str::from_utf8(&prefix[..error.valid_up_to()]).unwrap_or_default(),
    };
    let mut truncated = String::new();
    allocator::reserve(|| truncated.try_reserve_exact(valid.len() + SUFFIX.len()));
    truncated + valid + SUFFIX
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_text_is_truncated_at_a_character_boundary() {
        for (character, bytes) in [("x", 1), ("é", 2), ("€", 3), ("😀", 4)] {
            let text = character.repeat(MIN_REFUSAL_BYTES);
            let [cut] = truncate_texts([format!("x{text}").as_bytes()], 1); // 1 is raised to the minimum.
            let cut = cut.expect("a cut text");
            let start = cut.strip_suffix(SUFFIX).expect("the mark");
            assert_eq!(start.replace(character, "").trim_start_matches('x'), "");
            assert!(cut.len() <= MIN_REFUSAL_BYTES && cut.len() + bytes > MIN_REFUSAL_BYTES);
        }
    }

    #[test]
    fn the_texts_share_one_size_limit() {
        let text = "x".repeat(6000);
        let lengths = |max_bytes| {
            let texts: [&[u8]; 3] = [text.as_bytes(), text.as_bytes(), b"thirteen long"];
            truncate_texts(texts, max_bytes).map(|truncated| truncated.map(|text| text.len()))
        };
        // A limit of 0 is raised to `MIN_REFUSAL_BYTES`, of which the first text leaves 2192.
        assert_eq!(lengths(0), [None, Some(2192), Some(SUFFIX.len())]);
        assert_eq!(lengths(12_000), [None, None, Some(SUFFIX.len())]);
        assert_eq!(lengths(12_013), [None; 3]);
        let short = truncate_texts([text.as_bytes(), text.as_bytes(), b"twelve bytes"], 0);
        assert_eq!(short[2], None);
    }
}
