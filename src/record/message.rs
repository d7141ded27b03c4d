//! Converts between records and rows of `accepted_message` (columns `message`, `comparison`, `accepted_at`).
//!
//! The table has no pending state: inserting the row accepts the message. `comparison` is normally NULL or an object.
//! JSON null in that column marks an abandoned ID if `message` is NULL, and a tombstone if `message` is also JSON null.

use crate::pg::jsonb::is_null;
use crate::record::state::RecordState;
use crate::record::{EffectOutput, Record, StoredRequest, as_json, as_timestamp, or_null};
use crate::value::{Json, Row, Value};

/// Decodes a row of `accepted_message`, whose JSON nulls encode the state. Returns `None` for a malformed row.
pub fn read<'a>(row: &[Value<'a>]) -> Option<Record<'a>> {
    let &[message, comparison, accepted_at] = row else {
        return None;
    };
    let (message, comparison) = (as_json(message), as_json(comparison));
    let state = match (message, comparison.is_some_and(is_null)) {
        (_, false) => RecordState::Completed,
        (None, true) => RecordState::Abandoned,
        (Some(_), true) => RecordState::Gone,
    };
    let accepted_at = as_timestamp(accepted_at)?;
    Some(Record {
        state,
        request: if state == RecordState::Completed {
            StoredRequest::Message {
                message,
                comparison,
            }
        } else {
            StoredRequest::NOTHING
        },
        output: EffectOutput::default(),
        attempt: None,
        created_at: accepted_at,
        completed_at: Some(accepted_at),
    })
}

/// Returns the values of `message` and `comparison`. Any request other than a message is encoded as an abandoned ID.
pub fn request_columns<'a>(request: &StoredRequest<'a>) -> Row<'a> {
    match *request {
        StoredRequest::Message {
            message,
            comparison,
        } => vec![
            or_null(message, Value::Json),
            or_null(comparison, Value::Json),
        ],
        StoredRequest::Body { .. } | StoredRequest::Credit { .. } => {
            vec![Value::Null, Value::Json(Json::null())]
        }
    }
}
