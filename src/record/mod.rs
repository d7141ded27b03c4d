//! A record, typed: its states and what they may become, and one codec a table between it and the
//! table's columns.
//!
//! The marks by which a table says "pending", "abandoned" or "purged" in a column that is there for
//! something else are known to its codec alone.

mod accepted;
mod attempt;
mod compare;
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
pub use debit::DEBIT_STATUS;
pub use outcome::{Outcome, ReportedState};
pub use replay::{replay, replay_one_of_many, ReplayVerdict};
pub use request::{stored_refusal, stored_response, IncomingRequest};
pub use state::RecordState;

use crate::identity::RecordTable;
use crate::value::{Json, Row, Text, Value};

/// What a record stores of its request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoredRequest<'a> {
    /// A request of its own operation: as much of it as its contract stores, and how it is compared
    /// where that is not plain equality with a request stored whole.
    Body {
        request: Option<Json<'a>>,
        comparison: Option<Json<'a>>,
    },
    /// A message that credits an account. A row that a statement of the application's own inserted
    /// knows the account alone.
    Credit {
        account_id: i64,
        amount: Option<i64>,
        message: Option<Json<'a>>,
    },
    /// A message that a subscriber has accepted, if there was more of it than its id: as much of it
    /// as the contract stores, and how it is compared where that is not plain equality.
    Message {
        message: Option<Json<'a>>,
        comparison: Option<Json<'a>>,
    },
}

impl StoredRequest<'_> {
    /// Asks for nothing, as the record of an abandoned key does.
    pub const NOTHING: StoredRequest<'static> = StoredRequest::Body {
        request: None,
        comparison: None,
    };
}

/// What answers a retry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EffectOutput<'a> {
    pub response: Option<Json<'a>>,
    pub http_status: Option<i32>,
    /// The error that a refusal was, where it was one.
    pub refusal: Option<Refusal<'a>>,
}

/// A stored error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Refusal<'a> {
    pub sqlstate: Text<'a>,
    pub message: Option<Text<'a>>,
    pub detail: Option<Text<'a>>,
    pub hint: Option<Text<'a>>,
}

/// A record. Times are microseconds since 2000-01-01 00:00:00 UTC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Record<'a> {
    pub state: RecordState,
    pub request: StoredRequest<'a>,
    pub output: EffectOutput<'a>,
    pub attempt: Option<AttemptSummary>,
    pub created_at: i64,
    /// When the reply was there, for a record that is finished.
    pub completed_at: Option<i64>,
}

/// What is written of a record when it is made or changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordResult<'a> {
    pub state: RecordState,
    pub output: EffectOutput<'a>,
    pub completed_at: Option<i64>,
}

impl RecordResult<'_> {
    /// A record whose effect is still to come.
    pub const PENDING: RecordResult<'static> = RecordResult {
        state: RecordState::Pending,
        output: EffectOutput {
            response: None,
            http_status: None,
            refusal: None,
        },
        completed_at: None,
    };

    /// A record whose being there is its whole result.
    pub const PRESENT: RecordResult<'static> = RecordResult {
        state: RecordState::Completed,
        ..RecordResult::PENDING
    };
}

/// The record that a row is. The columns are the table's request, result, attempt and creation, in
/// the order of its layout.
pub fn read<'a>(table: RecordTable, row: &[Value<'a>]) -> Option<Record<'a>> {
    match table {
        RecordTable::Debits => debit::read(row),
        RecordTable::Messages => message::read(row),
        RecordTable::Accepted => accepted::read(row),
        RecordTable::Requests => request::read(row),
    }
}

/// The values of a table's request columns.
pub fn request_columns<'a>(table: RecordTable, request: &StoredRequest<'a>) -> Row<'a> {
    match table {
        RecordTable::Debits => debit::request_columns(request),
        RecordTable::Messages => message::request_columns(request),
        RecordTable::Accepted => accepted::request_columns(request),
        RecordTable::Requests => request::request_columns(request),
    }
}

/// The values of a table's result columns.
pub fn result_columns<'a>(table: RecordTable, result: &RecordResult<'a>) -> Row<'a> {
    match table {
        RecordTable::Debits => debit::result_columns(result),
        // Being there is a message's whole result.
        RecordTable::Messages | RecordTable::Accepted => Row::new(),
        RecordTable::Requests => request::result_columns(result),
    }
}

fn json(value: Value<'_>) -> Option<Json<'_>> {
    match value {
        Value::Json(json) => Some(json),
        _ => None,
    }
}

fn timestamp(value: Value<'_>) -> Option<i64> {
    match value {
        Value::Timestamp(time) => Some(time),
        _ => None,
    }
}

fn or_null<'a, T>(value: Option<T>, make: impl FnOnce(T) -> Value<'a>) -> Value<'a> {
    value.map_or(Value::Null, make)
}
