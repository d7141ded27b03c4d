//! The request fingerprint. docs/stored-format.md defines it; a change would make retries mismatch.

mod background;
mod form;
mod json;
mod multipart;
mod password;
mod slow;

use axum::body::Bytes;
use axum::extract::OriginalUri;
use axum::http::request::Parts;
use hmac::{Hmac, KeyInit, Mac};
use percent_encoding::percent_decode;
use serde::Serialize;
use sha2::{Digest, Sha256};

use self::background::in_background;
use self::form::hex;
use super::encoding::{self, content_type, media_type};
use crate::database::{Error, checks};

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

/// The digest of a query or a body, before a secret or scrypt is applied.
struct Plain {
    digest: String,
    has_password: bool,
}

impl Fingerprint {
    /// `scope` and `key` are the salt of a slow digest.
    pub(crate) async fn new(
        request: &Parts,
        bytes: Bytes,
        secret: Option<&Secret>,
        scope: &str,
        key: &str,
    ) -> Result<Self, Error> {
        // A nested router sees only the rest of the path.
        let uri = request.extensions.get().map_or(&request.uri, |OriginalUri(uri)| uri);
        let (query, search) = (uri.query().unwrap_or_default().as_bytes(), secret.is_none());
        let query =
            Plain { digest: label("form", form::digest(query)), has_password: search && password::in_form(query) };
        // A compressed body is compared as it was sent.
        let content_type = content_type(&request.headers).filter(|_| encoding::codings(&request.headers).is_empty());
        let body = if bytes.len() <= MAX_INLINE_BYTES {
            body_digest(content_type.unwrap_or_default(), bytes, search)?
        } else {
            let content_type = content_type.unwrap_or_default().to_owned();
            in_background(move || body_digest(&content_type, bytes, search)).await??
        };
        Ok(Self {
            method: request.method.to_string(),
            path: form::escape(percent_decode(uri.path().as_bytes())).map(char::from).collect(),
            query: query.protect(secret, scope, key).await?,
            body: body.protect(secret, scope, key).await?,
        })
    }

    /// Always false with a secret, which needs no search for passwords.
    pub(crate) fn has_password(&self) -> bool {
        slow::is_slow(&self.query) || slow::is_slow(&self.body)
    }
}

impl Plain {
    /// Returns the digest to store.
    async fn protect(self, secret: Option<&Secret>, scope: &str, key: &str) -> Result<String, Error> {
        match secret {
            Some(secret) => Ok(secret.sign(&self.digest)),
            None if self.has_password => slow::digest(self.digest, scope, key).await,
            None => Ok(self.digest),
        }
    }
}

/// Looks for a password only if `search` is true.
fn body_digest(content_type: &str, body: Bytes, search: bool) -> Result<Plain, Error> {
    let media = media_type(content_type);
    if media == "multipart/form-data" {
        let (hash, has_password) = multipart::digest(content_type, body)?;
        return Ok(Plain { digest: label("multipart", hash), has_password: search && has_password });
    }
    let is_form = media == "application/x-www-form-urlencoded";
    let is_json = media == "application/json" || media.ends_with("+json");
    // fetch() sends a string as text/plain.
    let may_be_json = is_json || media == "text/plain";
    let has_password = search && (is_form && password::in_form(&body) || may_be_json && password::in_json(&body));
    let parsed = body.len() <= MAX_PARSED_BYTES;
    let digest = if parsed && is_form {
        label("form", form::digest(&body))
    } else if parsed
        && is_json
        && let Some(hash) = json::digest(&body)
    {
        label("json", hash)
    } else {
        label("bytes", Sha256::new_with_prefix(&body))
    };
    Ok(Plain { digest, has_password })
}

fn label(kind: &str, hash: Sha256) -> String {
    format!("{kind}:{}", hex(hash.finalize()))
}
