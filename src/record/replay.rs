//! What a record answers to a call under its key. Every function comes here for it, so that a verdict is
//! made in one place.

use crate::error::{Error, Result};
use crate::json::Difference;
use crate::record::attempt::Lease;
use crate::record::compare::StoredComparison;
use crate::record::outcome::Outcome;
use crate::record::request::IncomingRequest;
use crate::record::state::RecordState;
use crate::record::Record;

/// What stands at a key means this to a call.
#[derive(Debug, PartialEq, Eq)]
pub enum ReplayVerdict<'a> {
    /// It is finished: this is the first reply.
    Replay(Outcome<'a>),
    /// It was made for another request.
    Mismatch(Vec<Difference>),
    Abandoned,
    Gone,
    /// An attempt whose lease runs holds it.
    InProgress,
    /// An attempt holds it whose lease does not run, or whose outcome is unknown.
    Unsettled,
    /// An effect of this transaction that is still running has it.
    OwnEffect,
    /// The request cannot be compared with it, for this reason.
    Incomparable(Error),
}

/// Judges a record for a call that gives a request. `now` is the clock, in the record's own units.
pub fn replay<'a>(
    record: &Record<'a>,
    incoming: &IncomingRequest<'a>,
    now: i64,
) -> ReplayVerdict<'a> {
    let mismatch = || StoredComparison::of(&record.request).mismatch(incoming);
    decide(record, incoming, now, mismatch)
}

/// The same for one of many calls on the record, which `stored` is of. A mismatch has no paths.
pub fn replay_one_of_many<'a>(
    record: &Record<'a>,
    stored: &StoredComparison<'_, 'a>,
    incoming: &IncomingRequest<'a>,
    now: i64,
) -> ReplayVerdict<'a> {
    decide(record, incoming, now, || {
        Ok(stored.is_another(incoming)?.then(Vec::new))
    })
}

fn decide<'a>(
    record: &Record<'a>,
    incoming: &IncomingRequest<'a>,
    now: i64,
    mismatch: impl FnOnce() -> Result<Option<Vec<Difference>>>,
) -> ReplayVerdict<'a> {
    match (record.state, incoming) {
        // Whoever only asks is told.
        (RecordState::Abandoned | RecordState::Gone, IncomingRequest::Nothing) => {
            return ReplayVerdict::Replay(Outcome::of(record))
        }
        // Neither has a request to compare with.
        (RecordState::Abandoned, _) => return ReplayVerdict::Abandoned,
        (RecordState::Gone, _) => return ReplayVerdict::Gone,
        _ => {}
    }
    match mismatch() {
        Ok(None) => {}
        Ok(Some(differences)) => return ReplayVerdict::Mismatch(differences),
        Err(error) => return ReplayVerdict::Incomparable(error),
    }
    if record.state.is_final() {
        return ReplayVerdict::Replay(Outcome::of(record));
    }
    match (record.state, record.attempt) {
        (RecordState::Pending, None) => ReplayVerdict::OwnEffect,
        (RecordState::Pending, Some(attempt))
            if matches!(Lease::at(attempt.lease_until, now), Lease::Runs(_)) =>
        {
            ReplayVerdict::InProgress
        }
        _ => ReplayVerdict::Unsettled,
    }
}

impl<'a> ReplayVerdict<'a> {
    /// The outcome to answer with, or the error to raise.
    pub fn settle(self) -> Result<Outcome<'a>> {
        match self {
            ReplayVerdict::Replay(outcome) => Ok(outcome),
            ReplayVerdict::Mismatch(differences) => Err(Error::Mismatch(differences)),
            ReplayVerdict::Abandoned => Err(Error::Abandoned),
            ReplayVerdict::Gone => Err(Error::Gone),
            ReplayVerdict::InProgress => Err(Error::HeldByAttempt { is_live: true }),
            ReplayVerdict::OwnEffect => Err(Error::KeyUsedByOwnEffect),
            ReplayVerdict::Incomparable(error) => Err(error),
            ReplayVerdict::Unsettled => Err(Error::HeldByAttempt { is_live: false }),
        }
    }
}
