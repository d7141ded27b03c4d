//! Responses for errors and outcomes.

use std::convert::Infallible;
use std::error::Error as _;

use axum::Extension;
use axum::http::header::{CONTENT_TYPE, RETRY_AFTER};
use axum::http::{HeaderName, StatusCode};
use axum::response::{IntoResponse, IntoResponseParts, Response, ResponseParts};
use serde::Serialize;
use serde_json::json;

use crate::error::server_detail;
use crate::{Detail, Error, Outcome, sql};

pub(super) const REPLAYED: HeaderName = HeaderName::from_static("idempotent-replayed");

/// A part of a response that rolls back the request and frees its key, whatever the status.
///
/// Use it for a redirect that refuses a request. Without a [mode](super::IdempotencyLayer::mode), also add it to the
/// responses of your error type, because an error that becomes a 403 or 404 would commit the writes that preceded it.
/// In attempt mode, it rolls back [`Tx`](super::Tx) but does not free the key.
///
/// ```
/// use axum::{http::StatusCode, response::{IntoResponse, Response}};
/// use pg_idempotency::axum::Rollback;
///
/// struct NoSuchAccount;
///
/// impl IntoResponse for NoSuchAccount {
///     fn into_response(self) -> Response {
///         (StatusCode::NOT_FOUND, Rollback, "no such account").into_response()
///     }
/// }
/// ```
#[derive(Clone, Copy, Debug)]
pub struct Rollback;

impl IntoResponseParts for Rollback {
    type Error = Infallible;

    fn into_response_parts(self, mut parts: ResponseParts) -> Result<ResponseParts, Infallible> {
        parts.extensions_mut().insert(self);
        Ok(parts)
    }
}

/// A part of a 4xx response that commits the request's transaction and stores the response.
///
/// With a [mode](super::IdempotencyLayer::mode), other 4xx responses roll back. It has no effect together with
/// [`Rollback`] or `rollback_client_errors`, on a 5xx response, or on one of the contract's transient statuses.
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

    fn into_response_parts(self, mut parts: ResponseParts) -> Result<ResponseParts, Infallible> {
        parts.extensions_mut().insert(self);
        Ok(parts)
    }
}

/// Marks the response to a write that failed in a read-only transaction.
#[derive(Clone)]
pub(super) struct ReadOnly;

pub(super) const PROBLEM_JSON: &str = "application/problem+json";

impl IntoResponse for Error {
    fn into_response(self) -> Response {
        let status = status_code(self.http_status());
        let error: &dyn std::error::Error = &self;
        if status.is_server_error() {
            tracing::error!(error, reason = self.reason(), "could not complete the request");
        } else if matches!(self, Self::InvalidArgument(_)) && self.source().is_some() {
            tracing::warn!(error, "rejected a value in the request");
        }
        if self.reason().is_none() {
            return (status, Rollback, ()).into_response();
        }
        let is_temporary = matches!(status.as_u16(), 409 | 503) && !matches!(self, Self::OutcomeUnknown(_));
        let retry_after = is_temporary.then_some([(RETRY_AFTER, "1")]);
        let read_only = sql::is_read_only(&self).then_some(Extension(ReadOnly));
        (status, Rollback, read_only, [(CONTENT_TYPE, PROBLEM_JSON)], retry_after, problem(&self)).into_response()
    }
}

pub(super) fn problem(error: &Error) -> String {
    let status = status_code(error.http_status());
    let (kind, detail) = if status.is_server_error() {
        ("api_error", "the server could not complete the request; retry with the same key".into())
    } else {
        ("idempotency_error", format!("{error}{}", differing_parts(error).unwrap_or_default()))
    };
    // Stripe's SDKs recognize a failure by the "error" member.
    let problem = json!({
        "title": status.canonical_reason(),
        "status": status.as_u16(),
        "detail": detail,
        "error": {"type": kind, "code": error.reason(), "message": detail},
    });
    problem.to_string()
}

fn differing_parts(error: &Error) -> Option<String> {
    let detail = server_detail(error.cause().filter(|_| matches!(error, Error::RequestMismatch(_)))?)?;
    let paths = detail.split_once("Differing paths: ")?.1.trim_end_matches('.').split(", ");
    let differs = |part: &&str| paths.clone().any(|path| path.strip_prefix('/') == Some(part));
    let parts: Vec<_> = ["method", "path", "query", "body"].into_iter().filter(differs).collect();
    Some(match parts.split_last()? {
        (only, []) => format!(": the {only} differs"),
        (last, others) => format!(": the {} and {last} differ", others.join(", ")),
    })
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

pub(super) fn status_code(status: u16) -> StatusCode {
    StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
}
