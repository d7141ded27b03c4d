//! Converts requests and responses to and from the JSON text that the database stores.

use std::borrow::Cow;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::errors::{Detail, Error};
use super::finite::{Finite, NOT_FINITE};
use super::outcome::Completion;

pub(crate) fn encode_response<T: Serialize>(completion: &Completion<T>) -> Result<Completion<String>, Error> {
    let response = serde_json::to_string(&completion.response)
        .map_err(|error| Error::ResponseNotStored(Detail::caused("the response cannot be converted to JSON", error)))?;
    Ok(Completion { response, refused: completion.refused, http_status: completion.http_status })
}

pub(crate) fn encode_request(request: &(impl Serialize + ?Sized)) -> Result<String, Error> {
    serde_json::to_string(&Finite(request)).map_err(|error| match error.to_string().as_str() {
        NOT_FINITE => Error::configuration(NOT_FINITE),
        _ => Error::Configuration(Detail::caused("the request cannot be converted to JSON", error)),
    })
}

pub(crate) fn decode<T: DeserializeOwned>(subject: &str, json: &str) -> Result<T, Error> {
    // serde's message is omitted, because it quotes the stored value.
    serde_json::from_str(json).map_err(|_| {
        Error::configuration(format!(
            "the stored {subject} cannot be decoded as {}; the type must accept every {subject} that this version of \
             the operation has stored, and the contract must have keep_{subject} = 'whole'",
            std::any::type_name::<T>()
        ))
    })
}

/// Replaces each NUL and lone surrogate with U+FFFD. jsonb rejects them, which would lose a provider's response.
pub(crate) fn storable(json: &str) -> Cow<'_, str> {
    const ESCAPE: usize = r"\u0000".len();
    let unit = |at: usize| u16::from_str_radix(json.get(at..at + ESCAPE)?.strip_prefix(r"\u")?, 16).ok();
    let (mut result, mut next) = (Cow::Borrowed(json), 0);
    for (at, _) in json.match_indices('\\') {
        if at < next {
            continue;
        }
        next = match (unit(at), unit(at + ESCAPE)) {
            (Some(0xD800..=0xDBFF), Some(0xDC00..=0xDFFF)) => at + 2 * ESCAPE,
            (Some(0 | 0xD800..=0xDFFF), _) => {
                result.to_mut().replace_range(at..at + ESCAPE, r"\ufffd");
                at + ESCAPE
            }
            // The next character may be an escaped backslash.
            _ => at + 2,
        };
    }
    result
}
