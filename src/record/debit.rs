//! Converts between records and rows of `request_result` (columns `request`, `response`, `created_at`).
//!
//! `request` and `response` are NOT NULL, so JSON null encodes the states other than completed:
//!
//! - pending: `response` is JSON null;
//! - abandoned: both columns are JSON null;
//! - gone (a tombstone): `request` is JSON null and `response` is `"gone"`.

use crate::pg::jsonb::is_null;
use crate::record::state::RecordState;
use crate::record::{json, timestamp, EffectOutput, Record, RecordResult, StoredRequest};
use crate::value::{Json, Row, Value};

/// The HTTP status reported for a successful debit. It equals the default status of `run_once`.
pub const DEBIT_STATUS: i32 = 200;

pub fn read<'a>(row: &[Value<'a>]) -> Option<Record<'a>> {
    let &[request, response, created_at] = row else {
        return None;
    };
    let (request, response) = (json(request)?, json(response)?);
    let state = match (is_null(request), is_null(response)) {
        (true, true) => RecordState::Abandoned,
        (true, false) => RecordState::Gone,
        (false, true) => RecordState::Pending,
        (false, false) => RecordState::Completed,
    };
    let created_at = timestamp(created_at)?;
    let completed = state == RecordState::Completed;
    Some(Record {
        state,
        request: if is_null(request) {
            StoredRequest::NOTHING
        } else {
            StoredRequest::Body {
                request: Some(request),
                comparison: None,
            }
        },
        output: EffectOutput {
            response: completed.then_some(response),
            http_status: completed.then_some(DEBIT_STATUS),
            refusal: None,
        },
        attempt: None,
        created_at,
        // A debit completes in the transaction that created its record, so `created_at` is also its completion time.
        completed_at: (state != RecordState::Pending).then_some(created_at),
    })
}

pub fn request_columns<'a>(request: &StoredRequest<'a>) -> Row<'a> {
    let request = match request {
        StoredRequest::Body { request, .. } => *request,
        StoredRequest::Credit { .. } | StoredRequest::Message { .. } => None,
    };
    vec![Value::Json(request.unwrap_or(Json::null()))]
}

pub fn result_columns<'a>(result: &RecordResult<'a>) -> Row<'a> {
    vec![Value::Json(result.output.response.unwrap_or(Json::null()))]
}
