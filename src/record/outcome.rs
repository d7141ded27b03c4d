//! What a general function answers: one row, whose columns only ever grow at the end.

use crate::record::attempt::Lease;
use crate::record::state::RecordState;
use crate::record::{EffectOutput, Record};
use crate::value::Text;

/// The state that a caller is told. What is pending is his own to perform, or another's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReportedState {
    /// Reserved for this transaction, or an attempt that is the caller's: perform it.
    Acquired,
    /// An attempt of another's, whose lease runs.
    InProgress,
    /// An attempt whose lease has run out.
    Expired,
    /// Nothing was performed, and whoever comes next may.
    Released,
    Of(RecordState),
}

impl ReportedState {
    pub fn name(self) -> Text<'static> {
        match self {
            ReportedState::Acquired => constant_text!("acquired"),
            ReportedState::InProgress => constant_text!("in_progress"),
            ReportedState::Expired => constant_text!("expired"),
            ReportedState::Released => constant_text!("released"),
            ReportedState::Of(state) => state.name(),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Outcome<'a> {
    pub state: ReportedState,
    /// Whether an earlier call performed the effect.
    pub replayed: bool,
    pub output: EffectOutput<'a>,
    /// Absent where no record was made.
    pub created_at: Option<i64>,
    pub completed_at: Option<i64>,
}

impl<'a> Outcome<'a> {
    /// Until when the reply is stored at least, by a retention in microseconds; nothing where that is
    /// for ever, or where there is no reply.
    pub fn expires_at(&self, retention: Option<i64>) -> Option<i64> {
        let is_kept = matches!(self.state, ReportedState::Of(state) if state.is_final());
        let completed_at = self
            .completed_at
            .filter(|_| is_kept && self.created_at.is_some())?;
        completed_at.checked_add(retention?)
    }

    /// The key is this transaction's own to perform.
    pub fn acquired(created_at: i64) -> Self {
        Outcome {
            state: ReportedState::Acquired,
            replayed: false,
            output: EffectOutput::default(),
            created_at: Some(created_at),
            completed_at: None,
        }
    }

    /// A record as a look-up reports it at a time, where it is not this transaction's own.
    pub fn at(record: &Record<'a>, now: i64) -> Self {
        if record.state != RecordState::Pending {
            return Outcome::of(record);
        }
        let lease_until = record.attempt.and_then(|attempt| attempt.lease_until);
        let state = match Lease::at(lease_until, now) {
            Lease::Runs(_) => ReportedState::InProgress,
            Lease::GivenBack => ReportedState::Released,
            Lease::HasRunOut | Lease::Missing => ReportedState::Expired,
        };
        Outcome {
            state,
            replayed: false,
            output: EffectOutput::default(),
            created_at: Some(record.created_at),
            completed_at: None,
        }
    }

    /// A record that stays as it is, or is this transaction's.
    pub fn of(record: &Record<'a>) -> Self {
        if record.state == RecordState::Pending && record.attempt.is_none() {
            return Outcome::acquired(record.created_at);
        }
        Outcome {
            state: ReportedState::Of(record.state),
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
    use crate::record::attempt::{AttemptSummary, GIVEN_BACK};
    use crate::record::StoredRequest;

    fn record(state: RecordState, lease_until: Option<i64>) -> Record<'static> {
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
    fn only_a_stored_reply_expires() {
        let completed = Outcome::of(&record(RecordState::Completed, None));
        assert_eq!(completed.expires_at(Some(5)), Some(14));
        assert_eq!(completed.expires_at(None), None);
        let abandoned = Outcome::of(&record(RecordState::Abandoned, None));
        assert_eq!(abandoned.expires_at(Some(5)), None);
        let not_stored = Outcome {
            created_at: None,
            ..completed
        };
        assert_eq!(not_stored.expires_at(Some(5)), None);
    }

    #[test]
    fn an_attempt_is_told_by_its_lease_until_it_has_ended() {
        let reported = |state, lease_until| Outcome::at(&record(state, lease_until), 100).state;
        for (lease_until, state) in [
            (Some(101), ReportedState::InProgress),
            (Some(100), ReportedState::Expired),
            (Some(GIVEN_BACK), ReportedState::Released),
        ] {
            assert_eq!(reported(RecordState::Pending, lease_until), state);
            let completed = ReportedState::Of(RecordState::Completed);
            assert_eq!(reported(RecordState::Completed, lease_until), completed);
        }
    }
}
