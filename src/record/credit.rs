//! Converts between records and rows of `processed_message` (`account_id`, `amount`, `message`, `processed_at`).
//!
//! The table has no pending state: a row means that the credit was applied. Valid amounts are positive, so an amount of
//! zero marks a tombstone, which remains of a purged or erased credit so that its ID cannot be used again.

use crate::record::state::RecordState;
use crate::record::{EffectOutput, Record, StoredRequest, as_json, as_timestamp, or_null};
use crate::value::{Row, Value};

const TOMBSTONE_AMOUNT: i64 = 0;

/// Decodes a row of `processed_message`. Returns `None` for a malformed row.
pub fn read<'a>(row: &[Value<'a>]) -> Option<Record<'a>> {
    let &[Value::Bigint(account_id), amount, message, processed_at] = row else {
        return None;
    };
    let amount = match amount {
        Value::Bigint(amount) => Some(amount),
        _ => None,
    };
    let processed_at = as_timestamp(processed_at)?;
    Some(Record {
        state: if amount == Some(TOMBSTONE_AMOUNT) {
            RecordState::Gone
        } else {
            RecordState::Completed
        },
        request: StoredRequest::Credit {
            account_id,
            amount,
            message: as_json(message),
        },
        output: EffectOutput::default(),
        attempt: None,
        created_at: processed_at,
        completed_at: Some(processed_at),
    })
}

/// Returns the values of `account_id`, `amount` and `message`, which are NULL for any request other than a credit.
pub fn request_columns<'a>(request: &StoredRequest<'a>) -> Row<'a> {
    match *request {
        StoredRequest::Credit {
            account_id,
            amount,
            message,
        } => vec![
            Value::Bigint(account_id),
            or_null(amount, Value::Bigint),
            or_null(message, Value::Json),
        ],
        StoredRequest::Body { .. } | StoredRequest::Message { .. } => vec![Value::Null; 3],
    }
}
