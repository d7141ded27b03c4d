//! What a handler can put in its response, and the buffering of that response's body.

use std::convert::Infallible;

use axum::Extension;
use axum::body::{Body, Bytes, HttpBody};
use axum::http::header::{CONTENT_LENGTH, CONTENT_TYPE, HeaderName};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, IntoResponseParts, Response, ResponseParts};
use futures_util::StreamExt;
use serde::Serialize;

use super::status::{has_body, status_code};
use crate::database::{Detail, Error, Mistake, Outcome};

pub(crate) const REPLAYED: HeaderName = HeaderName::from_static("idempotent-replayed");

/// A part of a response that rolls back the request and frees its key, whatever the status.
///
/// Use it for a redirect that rejects a request, or for a 4xx that must not commit although `rollback_client_errors` is
/// false. In attempt mode, it rolls back [`Tx`](crate::axum::Tx) but does not release the attempt.
///
/// ```
/// use axum::response::{IntoResponse, Redirect};
/// use pg_idempotency::axum::Rollback;
///
/// fn sold_out() -> impl IntoResponse {
///     (Rollback, Redirect::to("/cart?error=sold-out"))
/// }
/// ```
#[derive(Clone, Copy, Debug)]
pub struct Rollback;

impl IntoResponseParts for Rollback {
    type Error = Infallible;

    fn into_response_parts(self, parts: ResponseParts) -> Result<ResponseParts, Infallible> {
        Extension(self).into_response_parts(parts)
    }
}

/// A part of a 4xx response that commits the request's transaction and stores the response.
///
/// It has no effect together with [`Rollback`] or `rollback_client_errors(true)`, on a 408 or 5xx response, or on one of
/// the contract's transient statuses. If a failed statement or a panic has lost the writes, the response becomes 500.
///
/// ```
/// use axum::{http::StatusCode, response::IntoResponse};
/// use pg_idempotency::{Error, axum::{Commit, Tx}};
///
/// async fn wrong_pin(mut tx: Tx) -> Result<impl IntoResponse, Error> {
///     sqlx::query("UPDATE cards SET failures = failures + 1").execute(&mut *tx).await?;
///     Ok((StatusCode::FORBIDDEN, Commit, "wrong PIN"))
/// }
/// ```
#[derive(Clone, Copy, Debug)]
pub struct Commit;

impl IntoResponseParts for Commit {
    type Error = Infallible;

    fn into_response_parts(self, parts: ResponseParts) -> Result<ResponseParts, Infallible> {
        Extension(self).into_response_parts(parts)
    }
}

impl<T: Serialize> IntoResponse for Outcome<T> {
    fn into_response(self) -> Response {
        let replayed = self.replayed.then_some([(REPLAYED, "true")]);
        serde_json::to_vec(&self.response)
            .map(|body| (status_code(self.http_status), [(CONTENT_TYPE, "application/json")], replayed, body))
            .map_err(|error| Error::Configuration(Detail::caused("the response cannot be converted to JSON", error)))
            .into_response()
    }
}

/// Collects a response body of up to `limit` bytes. Chunks are copied, because a list of one-byte chunks would take
/// many times the limit.
pub(crate) async fn read_body(body: Body, limit: usize) -> Result<Bytes, Error> {
    let too_large =
        || Mistake::NOT_STORED.not_stored(&format!("the response body exceeds max_response_bytes ({limit})"));
    let failed = |error| Error::ResponseNotStored(Detail::caused("the response stream failed", error));
    if body.size_hint().lower() > limit as u64 {
        return Err(too_large());
    }
    let (mut chunks, mut buffer) = (body.into_data_stream(), Vec::new());
    while let Some(chunk) = chunks.next().await.transpose().map_err(failed)? {
        if chunk.len() > limit - buffer.len() {
            return Err(too_large());
        }
        buffer.extend_from_slice(&chunk);
        // A stream that is always ready would otherwise keep the thread, and no timeout could end it.
        tokio::task::coop::consume_budget().await;
    }
    Ok(buffer.into())
}

pub(crate) fn content_length(headers: &HeaderMap) -> Option<u64> {
    headers.get(CONTENT_LENGTH)?.to_str().ok()?.parse().ok()
}

/// Returns true if a client that gets this status and these headers expects a body of more than `size` bytes.
pub(crate) fn ends_early(status: StatusCode, headers: &HeaderMap, size: u64) -> bool {
    has_body(status) && content_length(headers).is_some_and(|length| size < length)
}
