//! The type and the codings of a body, and its decompression for a retry that does not accept them.

use std::io::Read;

use axum::http::header::{ACCEPT_ENCODING, CONTENT_ENCODING, CONTENT_TYPE};
use axum::http::{HeaderMap, HeaderName};
use flate2::read::{MultiGzDecoder, ZlibDecoder};

use crate::database::{Detail, Error};

/// Decoding this much takes well under a millisecond.
const STEP_BYTES: u64 = 64 << 10;

/// Returns the elements of a comma-separated header, in lower case.
pub(crate) fn list(headers: &HeaderMap, name: &HeaderName) -> impl Iterator<Item = String> {
    let values = headers.get_all(name).into_iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).map(|item| item.trim().to_lowercase()).filter(|item| !item.is_empty())
}

pub(crate) fn content_type(headers: &HeaderMap) -> Option<&str> {
    str::from_utf8(headers.get(CONTENT_TYPE)?.as_bytes()).ok()
}

pub(crate) fn media_type(content_type: &str) -> String {
    content_type.split(';').next().unwrap_or_default().trim().to_ascii_lowercase()
}

pub(crate) fn codings(headers: &HeaderMap) -> Vec<String> {
    list(headers, &CONTENT_ENCODING).filter(|coding| coding != "identity").collect()
}

/// Returns the stored body, decoded and without its Content-Encoding if the request does not accept that.
pub(crate) async fn make_acceptable(
    request: &HeaderMap,
    response: &mut HeaderMap,
    body: Vec<u8>,
    limit: usize,
) -> Result<Vec<u8>, Error> {
    let codings = codings(response);
    if body.is_empty() || codings.iter().all(|coding| accepts(request, coding)) {
        return Ok(body);
    }
    let message = format!("the stored response is encoded with {0}; send Accept-Encoding: {0}", codings.join(", "));
    response.remove(CONTENT_ENCODING);
    decode_all(&codings, body, limit).await.ok_or_else(|| Error::NotAcceptable(Detail::new(message)))
}

/// Returns `None` if a coding is unknown, or the body is damaged or exceeds `limit` when decoded.
///
/// This yields instead of using Tokio's blocking pool. A transaction can be waiting for the result, while requests that
/// wait for its locks hold every thread of that pool.
pub(crate) async fn decode_all(codings: &[String], mut body: Vec<u8>, limit: usize) -> Option<Vec<u8>> {
    for coding in codings.iter().rev() {
        body = decode(coding, &body, limit).await?;
    }
    Some(body)
}

/// Returns true if the coding, or else `*`, has a weight above zero. A request without `Accept-Encoding` accepts no
/// coding, because such clients rarely decode one.
fn accepts(request: &HeaderMap, coding: &str) -> bool {
    let weight_of = |wanted: &str| {
        list(request, &ACCEPT_ENCODING).find_map(|item| {
            let (name, weight) = item.split_once(';').unwrap_or((&item, ""));
            let weight = weight.trim().strip_prefix("q=").and_then(|weight| weight.parse().ok());
            (name.trim() == wanted).then_some(weight.unwrap_or(1.0_f32))
        })
    };
    weight_of(coding).or_else(|| weight_of("*")).is_some_and(|weight| weight > 0.0)
}

async fn decode(coding: &str, body: &[u8], limit: usize) -> Option<Vec<u8>> {
    let mut decoder: Box<dyn Read + Send> = match coding {
        "gzip" | "x-gzip" => Box::new(MultiGzDecoder::new(body)),
        "deflate" => Box::new(ZlibDecoder::new(body)),
        _ => return None,
    };
    let mut decoded = Vec::new();
    while decoder.by_ref().take(STEP_BYTES).read_to_end(&mut decoded).ok()? > 0 {
        if decoded.len() > limit {
            return None;
        }
        tokio::task::yield_now().await;
    }
    Some(decoded)
}
