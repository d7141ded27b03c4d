//! The request fingerprint. docs/stored-format.md defines it; a change would make retries mismatch.

mod form;
mod json;
mod multipart;
mod password;

use axum::body::Bytes;
use axum::extract::OriginalUri;
use axum::http::request::Parts;
use hmac::{Hmac, KeyInit, Mac};
use percent_encoding::percent_decode;
use serde::Serialize;
use sha2::{Digest, Sha256};

use self::form::hex;
use super::encoding::{self, content_type, media_type};
use crate::database::{Detail, Error, checks};

/// Larger JSON and URL-encoded bodies are hashed as bytes.
const MAX_PARSED_BYTES: usize = 16 << 20;
/// Up to this size, hashing takes about a millisecond at most, so it does not need another thread.
const MAX_INLINE_BYTES: usize = 16 << 10;

/// Identifies an HTTP request by its method, its path, and digests of its query and body.
///
/// The Python and TypeScript packages compute the same value.
///
/// ```
/// async fn show(request: pg_idempotency::axum::Keyed<String>) -> axum::Json<pg_idempotency::axum::Fingerprint> {
///     axum::Json(request.fingerprint)
/// }
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Fingerprint {
    method: String,
    path: String,
    query: String,
    body: String,
}

/// The option `fingerprint_secret`. It does not implement `Debug`, so that no log can show it.
#[derive(Clone)]
pub(crate) struct Secret(Hmac<Sha256>);

impl Secret {
    pub fn new(secret: &[u8]) -> Result<Self, Error> {
        checks::fingerprint_secret(secret)?;
        Hmac::new_from_slice(secret).map(Self).map_err(|error| Error::configuration(error.to_string()))
    }

    fn sign(&self, digest: &str) -> String {
        format!("hmac:{}", hex(self.0.clone().chain_update(digest).finalize().into_bytes()))
    }
}

impl PartialEq for Secret {
    fn eq(&self, other: &Self) -> bool {
        self.sign("") == other.sign("")
    }
}

impl Fingerprint {
    pub(crate) async fn new(request: &Parts, bytes: Bytes, secret: Option<&Secret>) -> Result<Self, Error> {
        // A nested router sees only the rest of the path.
        let uri = request.extensions.get().map_or(&request.uri, |OriginalUri(uri)| uri);
        let (query, is_plain) = (uri.query().unwrap_or_default().as_bytes(), secret.is_none());
        reject_password(is_plain && password::in_form(query))?;
        // A compressed body is compared as it was sent.
        let content_type = content_type(&request.headers).filter(|_| encoding::codings(&request.headers).is_empty());
        let body = if bytes.len() <= MAX_INLINE_BYTES {
            body_digest(content_type.unwrap_or_default(), bytes, is_plain)
        } else {
            let content_type = content_type.unwrap_or_default().to_owned();
            // Waiting for Tokio's blocking pool is safe only because this request has no transaction yet. Otherwise,
            // requests that wait for its locks could occupy every thread of that pool, which would be a deadlock.
            let computed = tokio::task::spawn_blocking(move || body_digest(&content_type, bytes, is_plain)).await;
            computed.map_err(|it| Error::Unavailable(Detail::caused("a background computation was interrupted", it)))?
        };
        let mut fingerprint = Self {
            method: request.method.to_string(),
            path: form::escape(percent_decode(uri.path().as_bytes())).map(char::from).collect(),
            query: label("form", form::digest(query)),
            body: body?,
        };
        if let Some(secret) = secret {
            fingerprint.query = secret.sign(&fingerprint.query);
            fingerprint.body = secret.sign(&fingerprint.body);
        }
        Ok(fingerprint)
    }
}

/// `is_plain` says that no secret will protect the digest.
fn body_digest(content_type: &str, body: Bytes, is_plain: bool) -> Result<String, Error> {
    let media = media_type(content_type);
    if media == "multipart/form-data" {
        let (hash, has_password) = multipart::digest(content_type, body)?;
        reject_password(is_plain && has_password)?;
        return Ok(label("multipart", hash));
    }
    let is_form = media == "application/x-www-form-urlencoded";
    let is_json = media == "application/json" || media.ends_with("+json");
    // fetch() sends a string as text/plain.
    let may_be_json = is_json || media == "text/plain";
    reject_password(is_plain && (is_form && password::in_form(&body) || may_be_json && password::in_json(&body)))?;
    let parsed = body.len() <= MAX_PARSED_BYTES;
    if parsed && is_form {
        Ok(label("form", form::digest(&body)))
    } else if parsed
        && is_json
        && let Some(hash) = json::digest(&body)
    {
        Ok(label("json", hash))
    } else {
        Ok(label("bytes", Sha256::new_with_prefix(&body)))
    }
}

fn reject_password(is_exposed: bool) -> Result<(), Error> {
    let message = "the request has a password, which could be guessed from its stored digest; set fingerprint_secret \
        on the route's IdempotencyLayer. See stored-format.md#fingerprint-secret in the manual.";
    if is_exposed { Err(Error::configuration(message)) } else { Ok(()) }
}

fn label(kind: &str, hash: Sha256) -> String {
    format!("{kind}:{}", hex(hash.finalize()))
}
