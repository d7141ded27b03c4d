//! The event that `on_outcome` receives.

use axum::response::Response;

use super::mode::Mode;
use super::problem::FinalUnknown;
use super::status::{is_fault, status_code};
use super::stored::Marker;
use crate::database::Error;

pub(crate) type OutcomeCallback = dyn Fn(&OutcomeEvent) + Send + Sync;

/// What happened to a request with a key; see [`on_outcome`](crate::axum::IdempotencyLayer::on_outcome).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct OutcomeEvent {
    /// How the request ended.
    pub outcome: RequestOutcome,
    /// The route's operation.
    pub operation: String,
    /// `None` if the scope or the key is invalid.
    pub scope: Option<String>,
    /// `None` if the scope or the key is invalid. The client chooses it, so never use it as a metric's label.
    pub key: Option<String>,
    /// The route's mode.
    pub mode: Mode,
}

/// How a request with a key ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum RequestOutcome {
    /// The handler ran, and the key is completed.
    Executed,
    /// A stored response was sent.
    Replayed,
    /// Status 409: another request holds the key.
    InProgress,
    /// Status 422: the key was used for another request.
    Mismatch,
    /// Status 410: the key was canceled, or its response is not stored.
    Gone,
    /// The request left the key `unknown`, could not record its outcome, or got `outcome_unknown` (409 or 500).
    Unknown,
    /// The handler ran without effect: it called `not_performed`, or rolled back with a status below 500.
    Freed,
    /// Another failure after which a retry may succeed: a rollback after a 5xx response, a panic or a disconnect, a
    /// failed run of a repeatable route, or an unavailable database.
    Failed,
    /// The layer rejected the request before it reserved the key, as for a malformed key or an oversized body.
    Rejected,
}

impl RequestOutcome {
    /// Returns the name that the packages of all languages use, such as `in_progress`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Executed => "executed",
            Self::Replayed => "replayed",
            Self::InProgress => "in_progress",
            Self::Mismatch => "mismatch",
            Self::Gone => "gone",
            Self::Unknown => "unknown",
            Self::Freed => "freed",
            Self::Failed => "failed",
            Self::Rejected => "rejected",
        }
    }

    /// Returns the outcome of a request that did not get its key, from its replay or its error.
    pub(crate) fn from_retry(result: Result<&Response, &Error>) -> Self {
        match result {
            Ok(replay) if replay.extensions().get::<Marker>().is_some() => Self::Gone,
            Ok(replay) if replay.extensions().get::<FinalUnknown>().is_some() => Self::Unknown,
            Ok(_) => Self::Replayed,
            Err(Error::InProgress(_)) => Self::InProgress,
            Err(Error::RequestMismatch(_)) => Self::Mismatch,
            Err(Error::Gone(_) | Error::Abandoned(_)) => Self::Gone,
            Err(Error::OutcomeUnknown(_)) => Self::Unknown,
            Err(error) if is_fault(status_code(error.http_status())) => Self::Failed,
            Err(_) => Self::Rejected,
        }
    }
}
