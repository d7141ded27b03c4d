//! Types for the attempt columns of `idempotency_record` and for an attempt's history entries. Times are microseconds
//! since 2000-01-01 UTC.

use crate::identity::RecordTable;
use crate::limits::STORED_LEASE_DAYS;
use crate::record::state::RecordState;
use crate::record::{Record, RecordResult, as_json, as_text, or_null};
use crate::value::{Json, Row, Text, Value};

/// The longest lease that any release has granted, in microseconds.
const MAX_LEASE_MICROS: i64 = STORED_LEASE_DAYS * 86_400_000_000;

/// The `lease_until` of a released attempt: `-infinity`.
pub const RELEASED_LEASE: i64 = i64::MIN;

/// A fencing token: the UUID that identifies the current worker of an attempt.
pub type FencingToken = [u8; 16];

/// The attempt columns that every lookup in `idempotency_record` reads. [`AttemptDetails`] has the full set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AttemptSummary {
    /// The attempt number: 1 for the key's first run, incremented at each takeover.
    pub number: i32,
    /// When the current worker's lease expires.
    pub lease_until: Option<i64>,
}

/// The state of a lease at a given time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lease {
    /// The lease is valid for this many more microseconds.
    Valid(i64),
    Expired,
    /// The attempt was released and has no worker.
    Released,
    /// `lease_until` is NULL or further ahead than the longest possible lease. The current worker can still finish the
    /// attempt, but no other caller can take it over.
    Missing,
}

impl Lease {
    /// Classifies a record's `lease_until` at the time `now`.
    pub fn at(lease_until: Option<i64>, now: i64) -> Self {
        match lease_until {
            None => Lease::Missing,
            Some(RELEASED_LEASE) => Lease::Released,
            Some(until) => match until.saturating_sub(now) {
                ..=0 => Lease::Expired,
                remaining @ 1..=MAX_LEASE_MICROS => Lease::Valid(remaining),
                // No lease is this long, so the clock was set back or the record was modified outside the extension.
                _ => Lease::Missing,
            },
        }
    }
}

/// All attempt columns of a row in `idempotency_record`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AttemptDetails<'a> {
    pub number: i32,
    pub lease_until: Option<i64>,
    /// The current worker's token; `None` if there is no worker.
    pub token: Option<FencingToken>,
    /// The name of the last checkpoint, as passed to `checkpoint_attempt`.
    pub recovery_point: Option<Text<'a>>,
    pub recovery_data: Option<Json<'a>>,
    /// The idempotency key that the worker sends to the external provider.
    pub provider_key: Option<Text<'a>>,
}

/// A record with its attempt columns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AttemptRecord<'a> {
    pub record: Record<'a>,
    pub details: AttemptDetails<'a>,
    /// The `xmin` of the row version that was read, or 0 if this call wrote the row instead of reading it.
    pub xmin: u32,
}

impl<'a> AttemptRecord<'a> {
    /// Decodes a row that has the columns listed in `record::request`, followed by the token, recovery point, recovery
    /// data, provider key and `xmin`. Returns `None` if the row has a different shape.
    pub fn read(row: &[Value<'a>]) -> Option<Self> {
        let (record_columns, last_columns) = row.split_last_chunk::<5>()?;
        let &[
            token,
            recovery_point,
            recovery_data,
            provider_key,
            Value::Bigint(xmin),
        ] = last_columns
        else {
            return None;
        };
        let record = super::read(RecordTable::Requests, record_columns)?;
        Some(AttemptRecord {
            record,
            xmin: u32::try_from(xmin).ok()?,
            details: AttemptDetails {
                number: record.attempt.map_or(0, |attempt| attempt.number),
                lease_until: record.attempt.and_then(|attempt| attempt.lease_until),
                token: as_uuid(token),
                recovery_point: as_text(recovery_point),
                recovery_data: as_json(recovery_data),
                provider_key: as_text(provider_key),
            },
        })
    }

    /// Returns this record as it will be after an update that stores `result` and `details`.
    pub fn with(&self, result: &RecordResult<'a>, details: &AttemptDetails<'a>) -> Self {
        AttemptRecord {
            record: Record {
                state: result.state,
                output: result.output,
                completed_at: result.completed_at,
                attempt: Some(AttemptSummary {
                    number: details.number,
                    lease_until: details.lease_until,
                }),
                ..self.record
            },
            details: *details,
            xmin: 0,
        }
    }
}

/// Returns the values to write to the attempt columns of `idempotency_record`. `token` is a copy of `details.token`
/// that lives long enough for the row to borrow it.
pub fn attempt_columns<'a>(
    details: &AttemptDetails<'a>,
    token: Option<&'a FencingToken>,
) -> Row<'a> {
    vec![
        Value::Int(details.number),
        or_null(details.lease_until, Value::Timestamp),
        or_null(token, Value::Uuid),
        or_null(details.recovery_point, Value::Text),
        or_null(details.recovery_data, Value::Json),
        or_null(details.provider_key, Value::Text),
    ]
}

/// The kinds of event in an attempt's history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AttemptEvent {
    Begun,
    TakenOver,
    /// The provider may have been called and the request cannot safely be sent again, so the outcome became unknown.
    Expired,
    MarkedUnknown,
    Released,
    /// `retry_attempt` released the attempt: the provider did not respond, and may be called again.
    Retried,
    Completed,
    Refused,
    /// This and the next two variants are verdicts of `reconcile_attempt`. Its verdict `abandoned` uses `Abandoned`.
    ReconciledCompleted,
    ReconciledRefused,
    ReconciledRetry,
    /// The attempt got a new provider key, which restarts the contract's `repeatable_for` period.
    ProviderKeyReplaced,
    Abandoned,
}

impl AttemptEvent {
    const ALL: [AttemptEvent; 13] = [
        AttemptEvent::Begun,
        AttemptEvent::TakenOver,
        AttemptEvent::Expired,
        AttemptEvent::MarkedUnknown,
        AttemptEvent::Released,
        AttemptEvent::Retried,
        AttemptEvent::Completed,
        AttemptEvent::Refused,
        AttemptEvent::ReconciledCompleted,
        AttemptEvent::ReconciledRefused,
        AttemptEvent::ReconciledRetry,
        AttemptEvent::ProviderKeyReplaced,
        AttemptEvent::Abandoned,
    ];

    pub fn name(self) -> Text<'static> {
        match self {
            AttemptEvent::Begun => constant_text!("begun"),
            AttemptEvent::TakenOver => constant_text!("taken_over"),
            AttemptEvent::Expired => constant_text!("expired"),
            AttemptEvent::MarkedUnknown => constant_text!("marked_unknown"),
            AttemptEvent::Released => constant_text!("released"),
            AttemptEvent::Retried => constant_text!("retried"),
            AttemptEvent::Completed => constant_text!("completed"),
            AttemptEvent::Refused => constant_text!("refused"),
            AttemptEvent::ReconciledCompleted => constant_text!("reconciled_completed"),
            AttemptEvent::ReconciledRefused => constant_text!("reconciled_refused"),
            AttemptEvent::ReconciledRetry => constant_text!("reconciled_retry"),
            AttemptEvent::ProviderKeyReplaced => constant_text!("provider_key_replaced"),
            AttemptEvent::Abandoned => constant_text!("abandoned"),
        }
    }

    fn from_name(name: &[u8]) -> Option<Self> {
        Self::ALL
            .into_iter()
            .find(|event| event.name().bytes() == name)
    }
}

/// One event in the history of a key's attempts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HistoryEntry<'a> {
    /// `None` until the entry is stored.
    pub id: Option<[u8; 16]>,
    pub event: AttemptEvent,
    pub number: i32,
    /// The worker's fencing token. For a release, this is the token that the release invalidated.
    pub token: Option<FencingToken>,
    pub note: Option<Text<'a>>,
    pub happened_at: i64,
}

impl<'a> HistoryEntry<'a> {
    /// Decodes a history row. Returns `None` for a malformed row, or for an event that only a later version knows.
    pub fn read(row: &[Value<'a>]) -> Option<Self> {
        let &[
            Value::Text(event),
            Value::Int(number),
            token,
            note,
            Value::Timestamp(happened_at),
            id,
        ] = row
        else {
            return None;
        };
        Some(HistoryEntry {
            id: as_uuid(id),
            event: AttemptEvent::from_name(event.bytes())?,
            number,
            happened_at,
            token: as_uuid(token),
            note: as_text(note),
        })
    }
}

fn as_uuid(value: Value<'_>) -> Option<[u8; 16]> {
    match value {
        Value::Uuid(uuid) => Some(*uuid),
        _ => None,
    }
}

impl Record<'_> {
    /// Whether the request is still unfinished: its state is pending or unknown.
    pub fn is_unfinished(&self) -> bool {
        matches!(self.state, RecordState::Pending | RecordState::Unknown)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::{StoredRequest, request_columns, result_columns};
    use crate::value::tests::text;

    const TOKEN: FencingToken = [3; 16];

    #[test]
    fn an_attempt_round_trips_and_can_be_completed() {
        let details = AttemptDetails {
            number: 2,
            lease_until: Some(50),
            token: Some(TOKEN),
            recovery_point: Some(text("sent")),
            recovery_data: Some(Json::null()),
            provider_key: Some(text("p")),
        };
        let table = RecordTable::Requests;
        let mut row = request_columns(table, &StoredRequest::NOTHING);
        row.extend(result_columns(table, &RecordResult::PENDING));
        row.extend(attempt_columns(&details, Some(&TOKEN)));
        // A lookup returns `created_at` before the last four attempt columns, and `xmin` after them.
        row.insert(row.len() - 4, Value::Timestamp(7));
        row.push(Value::Bigint(u32::MAX.into()));
        let found = AttemptRecord::read(&row).expect("an attempt");
        assert_eq!((found.details, found.xmin), (details, u32::MAX));
        let without_lease = AttemptDetails {
            lease_until: None,
            ..details
        };
        let mut result = RecordResult::COMPLETED;
        result.output.http_status = Some(201);
        result.completed_at = Some(9);
        let changed = found.with(&result, &without_lease);
        assert_eq!(changed.record.output, result.output);
        assert_eq!(changed.record.completed_at, Some(9));
        assert_eq!(changed.record.attempt.map(|a| a.lease_until), Some(None));
        assert!(found.record.is_unfinished() && !changed.record.is_unfinished());
        assert_eq!(changed.details, without_lease);
        assert_eq!(changed.record.created_at, 7);
    }

    #[test]
    fn every_event_round_trips() {
        for event in AttemptEvent::ALL {
            let entry = HistoryEntry {
                id: Some([9; 16]),
                event,
                number: 2,
                token: Some(TOKEN),
                note: Some(text("why")),
                happened_at: 7,
            };
            let [name, note] = [event.name(), text("why")].map(Value::Text);
            let row = [
                name,
                Value::Int(2),
                Value::Uuid(&TOKEN),
                note,
                Value::Timestamp(7),
                Value::Uuid(&[9; 16]),
            ];
            assert_eq!(HistoryEntry::read(&row), Some(entry));
        }
    }

    #[test]
    fn a_lease_is_valid_for_at_most_thirty_days() {
        let longest = 30 * 86_400_000_000;
        assert!(matches!(Lease::at(Some(longest), 0), Lease::Valid(_)));
        assert!(matches!(Lease::at(Some(longest + 1), 0), Lease::Missing));
    }
}
