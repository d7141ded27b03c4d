//! Recognizes a body that a driver has encoded twice: a JSON string whose content is JSON text. A contract's paths
//! match nothing inside a string.

use crate::pg::jsonb::Node;
use serde::de::IgnoredAny;

/// Returns the content of a string that holds a JSON object or array, or another such string.
pub fn content(body: Node<'_>) -> Option<&[u8]> {
    let Node::String(text) = body else {
        return None;
    };
    let is_encoded = match first_byte_of_json(text)? {
        // Only one more level is decoded, because each takes a copy. A string that hides further levels counts too.
        b'"' => serde_json::from_slice(text).map_or(true, |inner: String| {
            first_byte_of_json(inner.as_bytes()).is_some()
        }),
        _ => true,
    };
    is_encoded.then_some(text)
}

/// Returns `None` unless the text is a valid JSON object, array or string.
fn first_byte_of_json(text: &[u8]) -> Option<u8> {
    let first = *text.trim_ascii_start().first()?;
    (b"{[\"".contains(&first) && serde_json::from_slice::<IgnoredAny>(text).is_ok())
        .then_some(first)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_text_of_a_container_counts() {
        let is_encoded = |text: &str| content(Node::String(text.as_bytes())).is_some();
        let deep = "[".repeat(100_000) + &"]".repeat(100_000);
        for text in [
            "{}",
            " \n[1]",
            r#"{"a": "\u0000\ud800"}"#,
            r#""{\"a\": 1}""#,
            r#""[\"\ud800\"]""#,
            r#""\"[]\"""#,
            &deep,
        ] {
            assert!(is_encoded(text), "{text:.20}");
        }
        for text in [
            "",
            "1",
            "null",
            r#""a""#,
            "[urgent] call",
            "{name}",
            "[1] and [2]",
        ] {
            assert!(!is_encoded(text), "{text}");
        }
    }
}
