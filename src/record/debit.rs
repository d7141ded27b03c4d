//! The codec of `request_result`: request, response, created_at.
//!
//! Neither column may be NULL. JSON's null as the response says that the transaction which made the
//! record has not finished it. JSON's null as the request as well says that the key was abandoned; a
//! response of `"gone"` beside it, that it was used and its record purged.

use crate::pg::jsonb::is_null;
use crate::record::state::RecordState;
use crate::record::{json, timestamp, EffectOutput, Record, RecordResult, StoredRequest};
use crate::value::{Json, Row, Value};

/// The status of a debit that was made, as `run_once` answers it by default.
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
        // A debit is finished in the transaction that made it.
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
