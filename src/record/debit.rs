//! Converts between records and rows of `request_result` (columns `request`, `response`, `created_at`).
//!
//! `request` and `response` are NOT NULL, so JSON null encodes the states other than completed:
//!
//! - pending: `response` is JSON null;
//! - abandoned: both columns are JSON null;
//! - gone (a tombstone): `request` is JSON null and `response` is `"gone"`;
//! - refused, by `debit_batch`: `request` is JSON null and `response` holds the request. Releases before 0.19.0 read
//!   that as a tombstone, and so never as a success.

use crate::pg::jsonb::{Node, is_null};
use crate::record::state::RecordState;
use crate::record::{
    EffectOutput, Record, RecordResult, Refusal, StoredRequest, as_json, as_timestamp,
};
use crate::value::{Json, Row, Value};

/// The HTTP status reported for a successful debit. It equals the default status of `run_once`.
pub const DEBIT_STATUS: i32 = 200;

/// The result of a debit that `debit_batch` has refused.
pub const REFUSED_DEBIT: RecordResult<'static> = RecordResult {
    state: RecordState::Refused,
    output: EffectOutput {
        response: None,
        http_status: Some(422),
        refusal: Some(Refusal {
            sqlstate: constant_text!("P0001"),
            message: Some(constant_text!("insufficient balance")),
            detail: None,
            hint: None,
        }),
    },
    completed_at: None,
};

/// Returns the request and result whose columns encode a finished debit. They differ only for a refusal.
pub fn encode_debit<'a>(
    request: StoredRequest<'a>,
    mut result: RecordResult<'a>,
) -> (StoredRequest<'a>, RecordResult<'a>) {
    match request {
        StoredRequest::Body { request, .. } if result.state == RecordState::Refused => {
            result.output.response = request;
            (StoredRequest::NOTHING, result)
        }
        _ => (request, result),
    }
}

/// Decodes a row of `request_result`, whose JSON nulls encode the state. Returns `None` for a malformed row.
pub fn read<'a>(row: &[Value<'a>]) -> Option<Record<'a>> {
    let &[request, response, created_at] = row else {
        return None;
    };
    let (request, response) = (as_json(request)?, as_json(response)?);
    let state = match (is_null(request), is_null(response)) {
        (true, true) => RecordState::Abandoned,
        (true, false) => match Node::from_json(response) {
            Node::Object(_) => RecordState::Refused,
            _ => RecordState::Gone,
        },
        (false, true) => RecordState::Pending,
        (false, false) => RecordState::Completed,
    };
    let created_at = as_timestamp(created_at)?;
    let (request, output) = match state {
        RecordState::Completed => {
            let output = EffectOutput {
                response: Some(response),
                http_status: Some(DEBIT_STATUS),
                refusal: None,
            };
            (request, output)
        }
        RecordState::Refused => (response, REFUSED_DEBIT.output),
        _ => (request, EffectOutput::default()),
    };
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
        output,
        attempt: None,
        created_at,
        // A debit completes in the transaction that created its record, so `created_at` is also its completion time.
        completed_at: (state != RecordState::Pending).then_some(created_at),
    })
}

/// Returns the value of the NOT NULL column `request`, which is JSON null if there is no request.
pub fn request_columns<'a>(request: &StoredRequest<'a>) -> Row<'a> {
    let request = match request {
        StoredRequest::Body { request, .. } => *request,
        StoredRequest::Credit { .. } | StoredRequest::Message { .. } => None,
    };
    vec![Value::Json(request.unwrap_or(Json::null()))]
}

/// Returns the value of the NOT NULL column `response`, which is JSON null if there is no response.
pub fn result_columns<'a>(result: &RecordResult<'a>) -> Row<'a> {
    vec![Value::Json(result.output.response.unwrap_or(Json::null()))]
}
