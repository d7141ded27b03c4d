//! The in-memory form of an idempotency record, its states, and its conversion to and from the rows of each table.
//!
//! Some tables have no state column, and encode "pending", "abandoned" or "gone" as special values in other columns.
//! Each table's submodule hides that encoding from the rest of the Rust code.

mod attempt;
mod compare;
mod credit;
mod debit;
mod message;
mod outcome;
mod replay;
mod request;
mod state;
#[cfg(any(test, feature = "pg_test"))]
mod tests;

pub use attempt::*;
pub use compare::StoredComparison;
pub use debit::{DEBIT_STATUS, REFUSED_DEBIT, encode_debit};
pub use outcome::{Outcome, ReportedState};
pub use replay::{ReplayVerdict, replay, replay_one_of_many};
pub use request::{IncomingRequest, stored_refusal, stored_response};
pub use state::RecordState;

use crate::identity::RecordTable;
use crate::value::{Json, Row, Text, Value};

/// The request as it is stored in a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoredRequest<'a> {
    /// A JSON request. `request` holds as much of it as the contract stores. `comparison` holds the comparison rules,
    /// or `None` if the whole request is stored and compared for plain equality.
    Body {
        request: Option<Json<'a>>,
        comparison: Option<Json<'a>>,
    },
    /// A credit of `consume_once`. `amount` and `message` can be `None`, because an application can insert rows
    /// into `processed_message` directly and leave those columns NULL.
    Credit {
        account_id: i64,
        amount: Option<i64>,
        message: Option<Json<'a>>,
    },
    /// A message of `accept_message`. The fields have the same meaning as in `Body`; both are `None` for a message
    /// without content.
    Message {
        message: Option<Json<'a>>,
        comparison: Option<Json<'a>>,
    },
}

impl StoredRequest<'_> {
    /// An empty request, as stored in the record of an abandoned key.
    pub const NOTHING: StoredRequest<'static> = StoredRequest::Body {
        request: None,
        comparison: None,
    };
}

/// The output of an effect, which is stored in the record and returned to retries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EffectOutput<'a> {
    pub response: Option<Json<'a>>,
    pub http_status: Option<i32>,
    /// The error that the effect raised, if it was stored as a business refusal.
    pub refusal: Option<Refusal<'a>>,
}

/// The fields of an error that is stored as a business refusal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Refusal<'a> {
    pub sqlstate: Text<'a>,
    pub message: Option<Text<'a>>,
    pub detail: Option<Text<'a>>,
    pub hint: Option<Text<'a>>,
}

/// The stored state of one idempotency key. Times are microseconds since 2000-01-01 00:00:00 UTC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Record<'a> {
    pub state: RecordState,
    pub request: StoredRequest<'a>,
    pub output: EffectOutput<'a>,
    pub attempt: Option<AttemptSummary>,
    pub created_at: i64,
    /// When the request finished, or `None` if it has not.
    pub completed_at: Option<i64>,
}

/// The values of a record's result columns. They are written when the record is inserted, and updated when the request
/// finishes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordResult<'a> {
    pub state: RecordState,
    pub output: EffectOutput<'a>,
    pub completed_at: Option<i64>,
}

impl RecordResult<'_> {
    /// The result of a record whose effect has not finished yet.
    pub const PENDING: RecordResult<'static> = RecordResult {
        state: RecordState::Pending,
        output: EffectOutput {
            response: None,
            http_status: None,
            refusal: None,
        },
        completed_at: None,
    };

    /// The result of a credit or a message: completed, without a response. Their tables have no result columns, so an
    /// existing row implies this result.
    pub const COMPLETED: RecordResult<'static> = RecordResult {
        state: RecordState::Completed,
        ..RecordResult::PENDING
    };
}

/// Decodes a row of `table`. The row must have the request, result and attempt columns and the creation time, in the
/// order of the table's layout. Returns `None` if it has a different shape or an unknown state.
pub fn read<'a>(table: RecordTable, row: &[Value<'a>]) -> Option<Record<'a>> {
    match table {
        RecordTable::Debits => debit::read(row),
        RecordTable::Credits => credit::read(row),
        RecordTable::Messages => message::read(row),
        RecordTable::Requests => request::read(row),
    }
}

pub fn request_columns<'a>(table: RecordTable, request: &StoredRequest<'a>) -> Row<'a> {
    match table {
        RecordTable::Debits => debit::request_columns(request),
        RecordTable::Credits => credit::request_columns(request),
        RecordTable::Messages => message::request_columns(request),
        RecordTable::Requests => request::request_columns(request),
    }
}

pub fn result_columns<'a>(table: RecordTable, result: &RecordResult<'a>) -> Row<'a> {
    match table {
        RecordTable::Debits => debit::result_columns(result),
        // These tables have no result columns: the existence of the row is the result.
        RecordTable::Credits | RecordTable::Messages => Row::new(),
        RecordTable::Requests => request::result_columns(result),
    }
}

fn as_json(value: Value<'_>) -> Option<Json<'_>> {
    match value {
        Value::Json(json) => Some(json),
        _ => None,
    }
}

fn as_text(value: Value<'_>) -> Option<Text<'_>> {
    match value {
        Value::Text(text) => Some(text),
        _ => None,
    }
}

fn as_timestamp(value: Value<'_>) -> Option<i64> {
    match value {
        Value::Timestamp(time) => Some(time),
        _ => None,
    }
}

fn or_null<'a, T>(value: Option<T>, to_value: impl FnOnce(T) -> Value<'a>) -> Value<'a> {
    value.map_or(Value::Null, to_value)
}
