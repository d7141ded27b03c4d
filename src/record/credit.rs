//! Converts between records and rows of `processed_message` (columns `account_id`, `amount`, `message`,
//! `processed_at`).
//!
//! The table has no pending state: a row means that the credit was applied. Valid amounts are positive, so an amount
//! of zero marks a tombstone.

use crate::record::state::RecordState;
use crate::record::{json, or_null, timestamp, EffectOutput, Record, StoredRequest};
use crate::value::{Row, Value};

const GONE: i64 = 0;

pub fn read<'a>(row: &[Value<'a>]) -> Option<Record<'a>> {
    let &[Value::Bigint(account_id), amount, message, processed_at] = row else {
        return None;
    };
    let amount = match amount {
        Value::Bigint(amount) => Some(amount),
        _ => None,
    };
    let processed_at = timestamp(processed_at)?;
    Some(Record {
        state: if amount == Some(GONE) {
            RecordState::Gone
        } else {
            RecordState::Completed
        },
        request: StoredRequest::Credit {
            account_id,
            amount,
            message: json(message),
        },
        output: EffectOutput::default(),
        attempt: None,
        created_at: processed_at,
        completed_at: Some(processed_at),
    })
}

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
