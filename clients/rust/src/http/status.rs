//! What the status of a handler's response does in each mode.

use std::ops::Range;

use axum::http::StatusCode;

/// The statuses that an operator can store.
pub(crate) const STORABLE: Range<u16> = 200..600;

const UNAUTHORIZED: u16 = 401;
const REQUEST_TIMEOUT: u16 = 408;
const CONFLICT: u16 = 409;
const TOO_EARLY: u16 = 425;
const TOO_MANY_REQUESTS: u16 = 429;

/// When a response is final. Then it is stored, and a transaction commits. Otherwise a transaction rolls back, and an
/// attempt has failed and may have acted.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Final {
    Always,
    /// For a transaction: only if the response has `Commit`.
    IfCommit,
    /// For an attempt: not if an earlier run may have acted, unless the provider has responded.
    UnlessWithheld,
    Never,
}

/// A row of the table.
pub(crate) struct Effects {
    pub transaction: Final,
    pub without_mode: Final,
    pub attempt: Final,
}

/// Returns when a response with this status is stored, for each mode.
pub(crate) fn effects(status: StatusCode) -> Effects {
    use Final::{Always, IfCommit, Never, UnlessWithheld};
    let (transaction, without_mode, attempt) = match status.as_u16() {
        _ if is_success(status) => (Always, Always, Always),
        _ if is_fault(status) => (Never, Never, Never),
        REQUEST_TIMEOUT => (IfCommit, IfCommit, Never),
        UNAUTHORIZED | CONFLICT | TOO_EARLY | TOO_MANY_REQUESTS => (IfCommit, IfCommit, UnlessWithheld),
        _ => (IfCommit, Always, UnlessWithheld),
    };
    Effects { transaction, without_mode, attempt }
}

pub(crate) fn is_success(status: StatusCode) -> bool {
    status < StatusCode::BAD_REQUEST
}

pub(crate) fn has_body(status: StatusCode) -> bool {
    !matches!(status, StatusCode::NO_CONTENT | StatusCode::RESET_CONTENT | StatusCode::NOT_MODIFIED)
}

/// Returns true from status 500 on. Unlike `is_server_error`, this includes the statuses above 599.
pub(crate) fn is_fault(status: StatusCode) -> bool {
    status >= StatusCode::INTERNAL_SERVER_ERROR
}

/// Returns true if middleware has replaced the handler's status with a redirect or error of a higher class. Middleware
/// reports a failed commit with an error, or by redirecting to an error page.
pub(crate) fn is_worse(sent: StatusCode, returned: StatusCode) -> bool {
    sent >= StatusCode::MULTIPLE_CHOICES && sent.as_u16() / 100 > returned.as_u16() / 100
}

pub(crate) fn status_code(status: u16) -> StatusCode {
    StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
}
