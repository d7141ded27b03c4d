//! The stored form of a response, which the packages of all languages share.

use std::collections::HashMap;

use axum::Extension;
use axum::body::Body;
use axum::http::header::{CONNECTION, CONTENT_TYPE};
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, response};
use axum::response::{IntoResponse, Response};
use base64::prelude::{BASE64_STANDARD, Engine};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use sqlx::postgres::PgRow;
use sqlx::{Connection, Executor, PgConnection, PgPool, Row};

use super::encoding;
use super::problem::{PROBLEM_JSON, problem};
use super::response::REPLAYED;
use super::status::status_code;
use crate::database::statements::{self, Statement};
use crate::database::{Completion, Detail, Error, Key, Mistake};

/// Headers of one transmission, and those with a cookie or credential.
const NOT_STORED: [&str; 17] = [
    "authorization",
    "connection",
    "content-length",
    "cookie",
    "date",
    "idempotent-replayed",
    "keep-alive",
    "proxy-authenticate",
    "proxy-authorization",
    "proxy-connection",
    "set-cookie",
    "set-cookie2",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
    "x-middleware-set-cookie",
];

/// Next.js copies the request's headers to names with this prefix.
const FORWARDED: &str = "x-middleware-request-";

/// Returns true for a header that is never stored. Also applies to replays, because a record may have been imported, or
/// stored by a release that omitted less.
fn is_omitted(name: &HeaderName) -> bool {
    NOT_STORED.contains(&name.as_str()) || name.as_str().starts_with(FORWARDED)
}

/// Attempt mode does not store these headers, because they depend on the origin of each request.
pub(crate) fn is_cors(name: &HeaderName) -> bool {
    name.as_str().starts_with("access-control-")
}

#[derive(Serialize, Deserialize)]
pub(crate) struct StoredResponse {
    version: u32,
    /// Lines of the form `name: value`, with one character per byte (ISO 8859-1).
    headers: Vec<String>,
    body: String,
}

/// Converts a response to its stored form, without credentials and hop-by-hop headers.
pub(crate) fn completion(response: &response::Parts, body: &[u8]) -> Completion<StoredResponse> {
    let hop_by_hop: Vec<_> = encoding::list(&response.headers, &CONNECTION).collect();
    let is_stored = |name: &HeaderName| !is_omitted(name) && !hop_by_hop.iter().any(|listed| listed == name.as_str());
    let line = |(name, value): (&HeaderName, &HeaderValue)| {
        [name.as_ref(), b": ".as_slice(), value.as_bytes()].into_iter().flatten().copied().map(char::from).collect()
    };
    let headers = response.headers.iter().filter(|(name, _)| is_stored(name)).map(line).collect();
    Completion::new(StoredResponse { version: 1, headers, body: BASE64_STANDARD.encode(body) })
        .http_status(response.status.as_u16())
}

/// Returns the 410 response that is stored in place of one that is not kept.
pub(crate) fn marker(status: u16) -> Completion<StoredResponse> {
    let message = format!("the request ended with status {status}, and its response was not stored");
    let body = BASE64_STANDARD.encode(problem(&Error::Gone(Detail::new(message))));
    let headers = vec![format!("{CONTENT_TYPE}: {PROBLEM_JSON}")];
    Completion::new(StoredResponse { version: 1, headers, body }).http_status(StatusCode::GONE.as_u16())
}

/// The extension of a replayed [`marker`].
#[derive(Clone)]
pub(crate) struct Marker;

fn reports_gone(body: &[u8]) -> bool {
    serde_json::from_slice(body).is_ok_and(|body: serde_json::Value| body["error"]["code"] == "idempotency_gone")
}

/// Builds the call that stores a placeholder response. Its error is the only way for a role with `use` access to learn
/// that the contract calls a status transient.
fn placeholder(key: &Key, status: StatusCode) -> Statement {
    statements::finish(key, "state", &Completion::new("0".into()).http_status(status.as_u16()), None)
}

/// Returns true if the status is known to be transient. The key must not be reserved, so that nothing is stored.
pub(crate) async fn is_transient(pool: &PgPool, key: &Key, status: StatusCode) -> bool {
    let result = statements::fetch_pooled(pool, placeholder(key, status)).await;
    matches!(result.map_err(Error::from), Err(Error::TransientStatus(_)))
}

/// For a reserved key, fails if the status is transient, which storing the marker would not reveal.
pub(crate) async fn check_status(connection: &mut PgConnection, key: &Key, status: StatusCode) -> Result<(), Error> {
    // Detects an aborted transaction first. Creating a savepoint would fail there, and sqlx would then end the
    // transaction.
    connection.execute("SELECT").await?;
    let mut trial = connection.begin().await?;
    let result = placeholder(key, status).execute(&mut *trial).await.map_err(Error::from);
    trial.rollback().await?;
    match result {
        Err(error @ (Error::TransientStatus(_) | Error::Unavailable(_))) if !error.is_read_only() => Err(error),
        _ => Ok(()),
    }
}

/// Builds the response from a stored row. `request` holds the headers of the retry, and `limit` applies to a body that
/// must be decompressed for it.
pub(crate) async fn replay(row: PgRow, request: &HeaderMap, limit: usize) -> Result<Response, Error> {
    let (mut headers, body) = row.try_get::<Option<&str>, _>("response")?.and_then(parse).ok_or_else(|| {
        Mistake::NOT_STORED.error(
            "the request has run, but the stored response cannot be replayed; for later requests, first turn off \
             store_body where bodies are secret, and then set keep_response = 'whole'; a response \
             with two of the members version, headers and body must have the format of the HTTP adapters",
        )
    })?;
    let body = encoding::make_acceptable(request, &mut headers, body, limit).await?;
    headers.insert(REPLAYED, HeaderValue::from_static("true"));
    let status = status_code(statements::http_status(&row)?);
    let is_marker = status == StatusCode::GONE && reports_gone(&body);
    let mut response = (status, is_marker.then_some(Extension(Marker)), Body::from(body)).into_response();
    *response.headers_mut() = headers;
    Ok(response)
}

/// Returns the headers and the body of a stored response. Other JSON, as from an operator or from `attempt`, is sent as
/// it is, unless it is a damaged response or a digest.
fn parse(json: &str) -> Option<(HeaderMap, Vec<u8>)> {
    let members: HashMap<String, IgnoredAny> = serde_json::from_str(json).unwrap_or_default();
    if ["version", "headers", "body"].into_iter().filter(|name| members.contains_key(*name)).count() >= 2 {
        return restore(serde_json::from_str(json).ok()?);
    }
    let is_digest = members.len() == 1 && members.contains_key("sha256");
    let headers = HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static("application/json"))]);
    (!is_digest).then(|| (headers, json.into()))
}

/// Decodes the stored form. Returns `None` if it is invalid or has another version.
fn restore(stored: StoredResponse) -> Option<(HeaderMap, Vec<u8>)> {
    if stored.version != 1 {
        return None;
    }
    let mut headers = HeaderMap::new();
    for line in &stored.headers {
        let (name, value) = line.split_once(": ")?;
        let value: Vec<u8> = value.chars().map(u8::try_from).collect::<Result<_, _>>().ok()?;
        let (name, value) = (HeaderName::try_from(name).ok()?, HeaderValue::try_from(value).ok()?);
        if !is_omitted(&name) {
            headers.try_append(name, value).ok()?;
        }
    }
    // PostgreSQL's encode() breaks lines.
    let mut base64 = stored.body.into_bytes();
    base64.retain(|byte| !matches!(byte, b'\r' | b'\n'));
    Some((headers, BASE64_STANDARD.decode(base64).ok()?))
}
