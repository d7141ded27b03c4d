//! The responses for the crate's own errors.

use axum::Extension;
use axum::http::StatusCode;
use axum::http::header::{CONTENT_TYPE, HeaderName, RETRY_AFTER};
use axum::response::{IntoResponse, Response};
use serde_json::json;

use super::response::REPLAYED;
use super::status::status_code;
use crate::database::Error;

/// Marks the response for an [`Error`].
#[derive(Clone)]
pub(crate) struct FromError {
    /// True if a write failed in a read-only transaction.
    pub is_read_only: bool,
}

/// Marks the response of [`final_unknown`].
#[derive(Clone)]
pub(crate) struct FinalUnknown;

const SHOULD_RETRY: HeaderName = HeaderName::from_static("stripe-should-retry");
pub(crate) const PROBLEM_JSON: &str = "application/problem+json";

impl IntoResponse for Error {
    fn into_response(self) -> Response {
        let status = status_code(self.http_status());
        let error: &dyn std::error::Error = &self;
        if status.is_server_error() {
            tracing::error!(error, reason = self.reason(), "could not complete the request");
        } else if matches!(self, Self::InvalidArgument(_)) && error.source().is_some() {
            tracing::warn!(error, "rejected a value in the request");
        }
        let marker = Extension(FromError { is_read_only: self.is_read_only() });
        if self.reason().is_none() {
            return (status, marker, ()).into_response();
        }
        let is_temporary = matches!(status, StatusCode::CONFLICT | StatusCode::SERVICE_UNAVAILABLE);
        let retry_after = (is_temporary && !matches!(self, Self::OutcomeUnknown(_))).then_some([(RETRY_AFTER, "1")]);
        (status, marker, [(CONTENT_TYPE, PROBLEM_JSON)], retry_after, problem(&self)).into_response()
    }
}

/// Returns the problem+json body for an error. For a 5xx status, it hides the cause from the client.
pub(crate) fn problem(error: &Error) -> String {
    let status = status_code(error.http_status());
    if status == StatusCode::SERVICE_UNAVAILABLE {
        body(status, error, "the server could not complete the request; retry with the same key")
    } else if status.is_server_error() {
        // These come from the application's code or configuration, so a retry would normally fail again.
        body(status, error, "the server could not complete the request")
    } else {
        body(status, error, &format!("{error}{}", differing_parts(error).unwrap_or_default()))
    }
}

/// Returns the response for an unknown outcome that nobody will reconcile.
pub(crate) fn final_unknown() -> Response {
    let status = StatusCode::INTERNAL_SERVER_ERROR;
    let detail = "the outcome of the request with this idempotency key is unknown; it may have taken effect";
    let headers = [(CONTENT_TYPE, PROBLEM_JSON), (REPLAYED, "true"), (SHOULD_RETRY, "false")];
    (status, Extension(FinalUnknown), headers, body(status, &Error::outcome_unknown(), detail)).into_response()
}

fn body(status: StatusCode, error: &Error, detail: &str) -> String {
    let kind = if status.is_server_error() { "api_error" } else { "idempotency_error" };
    // Stripe's SDKs recognize a failure by the "error" member.
    let problem = json!({
        "title": status.canonical_reason(),
        "status": status.as_u16(),
        "detail": detail,
        "error": {"type": kind, "code": error.reason(), "message": detail},
    });
    problem.to_string()
}

/// Returns a suffix for the message of a mismatch, such as ": the path and body differ".
fn differing_parts(error: &Error) -> Option<String> {
    let paths = error.differing_paths()?;
    let differs = |part: &&str| paths.iter().any(|path| path.strip_prefix('/') == Some(part));
    let parts: Vec<_> = ["method", "path", "query", "body"].into_iter().filter(differs).collect();
    Some(match parts.split_last()? {
        (only, []) => format!(": the {only} differs"),
        (last, others) => format!(": the {} and {last} differ", others.join(", ")),
    })
}
