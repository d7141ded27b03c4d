//! What the status of a handler's response does in each mode. No other file compares such a status with a number.

use std::ops::Range;

use axum::http::StatusCode;

/// The statuses that can end a request.
pub(crate) const FINAL: Range<u16> = 200..600;

const UNAUTHORIZED: u16 = 401;
const REQUEST_TIMEOUT: u16 = 408;
const CONFLICT: u16 = 409;
const TOO_EARLY: u16 = 425;
const TOO_MANY_REQUESTS: u16 = 429;

/// Whether a transaction commits, which stores the response.
#[derive(Clone, Copy)]
pub(crate) enum Commits {
    Always,
    /// Only if the response has `Commit`.
    IfMarked,
    Never,
}

/// Whether an attempt stores the response.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Stores {
    Always,
    /// Not after an unsettled run, unless the provider has responded.
    IfSettled,
    /// The run has failed, and may have acted.
    Never,
}

/// A row of the table.
pub(crate) struct Effects {
    pub transaction: Commits,
    pub without_mode: Commits,
    pub attempt: Stores,
}

pub(crate) fn effects(status: StatusCode) -> Effects {
    let (transaction, without_mode, attempt) = match status.as_u16() {
        _ if is_success(status) => (Commits::Always, Commits::Always, Stores::Always),
        _ if is_fault(status) => (Commits::Never, Commits::Never, Stores::Never),
        REQUEST_TIMEOUT => (Commits::IfMarked, Commits::IfMarked, Stores::Never),
        UNAUTHORIZED | CONFLICT | TOO_EARLY | TOO_MANY_REQUESTS => {
            (Commits::IfMarked, Commits::IfMarked, Stores::IfSettled)
        }
        _ => (Commits::IfMarked, Commits::Always, Stores::IfSettled),
    };
    Effects { transaction, without_mode, attempt }
}

pub(crate) fn is_success(status: StatusCode) -> bool {
    status < StatusCode::BAD_REQUEST
}

/// Unlike `is_server_error`, this includes the statuses above 599.
pub(crate) fn is_fault(status: StatusCode) -> bool {
    status >= StatusCode::INTERNAL_SERVER_ERROR
}

/// Middleware reports a failed commit with an error, or by redirecting to an error page.
pub(crate) fn is_worse(sent: StatusCode, returned: StatusCode) -> bool {
    sent >= StatusCode::MULTIPLE_CHOICES && sent.as_u16() / 100 > returned.as_u16() / 100
}

pub(crate) fn status_code(status: u16) -> StatusCode {
    StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
}
