//! The type and the codings of a body, and its decompression for a retry that does not accept them.

use std::io::Read;

use axum::http::header::{ACCEPT_ENCODING, CONTENT_ENCODING, CONTENT_TYPE};
use axum::http::{HeaderMap, HeaderName};
use flate2::read::{MultiGzDecoder, ZlibDecoder};

use crate::database::{Detail, Error};

/// The headers that describe the encoded body, and are wrong for the decoded one.
const ENCODED_HEADERS: [&str; 6] =
    ["content-encoding", "content-digest", "content-md5", "digest", "etag", "repr-digest"];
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

/// Returns the stored body, decoded if the request does not accept its codings. A request without `Accept-Encoding`
/// accepts any coding, but such clients rarely decode one, so it gets the decoded body if possible.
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
    match decode_all(&codings, &body, limit).await {
        Some(decoded) => {
            for name in ENCODED_HEADERS {
                response.remove(name);
            }
            Ok(decoded)
        }
        None if !request.contains_key(ACCEPT_ENCODING) => Ok(body),
        None => Err(Error::NotAcceptable(Detail::new(format!(
            "the stored response is encoded with {0}; send Accept-Encoding: {0}",
            codings.join(", ")
        )))),
    }
}

/// Returns `None` if a coding is unknown, or the body is damaged or exceeds `limit` when decoded.
///
/// This yields instead of using Tokio's blocking pool. A transaction can be waiting for the result, while requests that
/// wait for its locks hold every thread of that pool.
pub(crate) async fn decode_all(codings: &[String], body: &[u8], limit: usize) -> Option<Vec<u8>> {
    let mut body = body.to_vec();
    for coding in codings.iter().rev() {
        body = decode(coding, &body, limit).await?;
    }
    Some(body)
}

fn canonical(coding: &str) -> &str {
    if coding == "x-gzip" { "gzip" } else { coding }
}

/// Returns true if every entry for the coding, or else every `*`, has a weight above zero.
fn accepts(request: &HeaderMap, coding: &str) -> bool {
    let is_accepted = |wanted: &str| {
        let entries = list(request, &ACCEPT_ENCODING).filter_map(|entry| {
            let mut parts = entry.split(';').map(str::trim);
            let name = parts.next()?;
            let mut weights = parts.filter_map(|it| it.strip_prefix('q')?.trim_start().strip_prefix('='));
            (canonical(name) == wanted).then(|| weights.all(|it| it.trim().parse().is_ok_and(|q: f32| q > 0.0)))
        });
        entries.reduce(|all, entry| all && entry)
    };
    is_accepted(canonical(coding)).or_else(|| is_accepted("*")).unwrap_or(false)
}

async fn decode(coding: &str, body: &[u8], limit: usize) -> Option<Vec<u8>> {
    let mut decoder: Box<dyn Read + Send> = match canonical(coding) {
        "gzip" => Box::new(MultiGzDecoder::new(body)),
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
