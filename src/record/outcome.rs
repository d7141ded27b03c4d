//! The outcome of a request as it is reported to the caller, in the SQL type `idempotency_outcome`.

use crate::record::attempt::Lease;
use crate::record::state::RecordState;
use crate::record::{EffectOutput, Record};
use crate::value::Text;

/// The state reported to the caller. For a pending record, it depends on whether the caller holds the key, and on the
/// attempt's lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReportedState {
    /// The caller holds the reservation or attempt, and must perform the request.
    Acquired,
    /// Another worker holds a valid lease on the attempt.
    InProgress,
    /// The attempt's lease has expired.
    Expired,
    /// The attempt was released or the effect was rolled back, so the next caller may perform the request.
    Released,
    Stored(RecordState),
}

impl ReportedState {
    pub fn name(self) -> Text<'static> {
        match self {
            ReportedState::Acquired => constant_text!("acquired"),
            ReportedState::InProgress => constant_text!("in_progress"),
            ReportedState::Expired => constant_text!("expired"),
            ReportedState::Released => constant_text!("released"),
            ReportedState::Stored(state) => state.name(),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Outcome<'a> {
    pub state: ReportedState,
    /// Whether an earlier call finished the record.
    pub replayed: bool,
    pub output: EffectOutput<'a>,
    /// When the record was created, or `None` if the call stored no record.
    pub created_at: Option<i64>,
    pub completed_at: Option<i64>,
}

impl<'a> Outcome<'a> {
    /// Returns the earliest time at which the record may be purged, given a `retention` in microseconds. Returns `None`
    /// if the retention is unlimited, if no record was stored, or if the record is neither completed nor refused.
    pub fn expires_at(&self, retention: Option<i64>) -> Option<i64> {
        let is_final = matches!(self.state, ReportedState::Stored(state) if state.is_final());
        if !is_final || self.created_at.is_none() {
            return None;
        }
        self.completed_at?.checked_add(retention?)
    }

    /// The outcome for a caller that holds the key and must perform the request.
    pub fn acquired(created_at: i64) -> Self {
        Outcome {
            state: ReportedState::Acquired,
            replayed: false,
            output: EffectOutput::default(),
            created_at: Some(created_at),
            completed_at: None,
        }
    }

    /// The outcome of a record that this transaction has not reserved. A pending record is reported by the state of its
    /// lease at `now`.
    pub fn from_record_at(record: &Record<'a>, now: i64) -> Self {
        if record.state != RecordState::Pending {
            return Outcome::from_record(record);
        }
        let lease_until = record.attempt.and_then(|attempt| attempt.lease_until);
        let state = match Lease::at(lease_until, now) {
            Lease::Valid(_) => ReportedState::InProgress,
            Lease::Released => ReportedState::Released,
            Lease::Expired | Lease::Missing => ReportedState::Expired,
        };
        Outcome {
            state,
            replayed: false,
            output: EffectOutput::default(),
            created_at: Some(record.created_at),
            completed_at: None,
        }
    }

    /// The outcome of a record, ignoring any lease. Use it for a record that is not pending, or that this transaction
    /// has reserved.
    pub fn from_record(record: &Record<'a>) -> Self {
        // Only an attempt can commit a pending record, so any other is this transaction's own reservation.
        if record.state == RecordState::Pending && record.attempt.is_none() {
            return Outcome::acquired(record.created_at);
        }
        Outcome {
            state: ReportedState::Stored(record.state),
            replayed: !matches!(record.state, RecordState::Pending | RecordState::Unknown),
            output: record.output,
            created_at: Some(record.created_at),
            completed_at: record.completed_at,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::StoredRequest;
    use crate::record::attempt::{AttemptSummary, RELEASED_LEASE};

    fn attempt_record(state: RecordState, lease_until: Option<i64>) -> Record<'static> {
        Record {
            state,
            request: StoredRequest::NOTHING,
            output: EffectOutput::default(),
            attempt: Some(AttemptSummary {
                number: 1,
                lease_until,
            }),
            created_at: 7,
            completed_at: Some(9),
        }
    }

    #[test]
    fn only_a_stored_response_has_an_expiration_time() {
        let completed = Outcome::from_record(&attempt_record(RecordState::Completed, None));
        assert_eq!(completed.expires_at(Some(5)), Some(9 + 5));
        assert_eq!(completed.expires_at(None), None);
        let abandoned = Outcome::from_record(&attempt_record(RecordState::Abandoned, None));
        assert_eq!(abandoned.expires_at(Some(5)), None);
        let not_stored = Outcome {
            created_at: None,
            ..completed
        };
        assert_eq!(not_stored.expires_at(Some(5)), None);
    }

    #[test]
    fn a_pending_attempt_is_reported_by_its_lease() {
        let now = 100;
        let reported =
            |state, until| Outcome::from_record_at(&attempt_record(state, until), now).state;
        for (lease_until, state) in [
            (Some(now + 1), ReportedState::InProgress),
            (Some(now), ReportedState::Expired),
            (Some(RELEASED_LEASE), ReportedState::Released),
        ] {
            assert_eq!(reported(RecordState::Pending, lease_until), state);
            let completed = ReportedState::Stored(RecordState::Completed);
            assert_eq!(reported(RecordState::Completed, lease_until), completed);
        }
    }
}
