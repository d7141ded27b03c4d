//! Decides whether a call that finds an existing record is replayed or rejected. All SQL functions share this logic.

use crate::error::{Error, Result};
use crate::json::{self, Difference};
use crate::record::Record;
use crate::record::attempt::Lease;
use crate::record::compare::StoredComparison;
use crate::record::outcome::Outcome;
use crate::record::request::IncomingRequest;
use crate::record::state::RecordState;

/// The result of checking a call against the existing record of its key.
#[derive(Debug, PartialEq, Eq)]
pub enum ReplayVerdict<'a> {
    /// The request has finished, and the call gets this stored outcome.
    Replay(Outcome<'a>),
    /// The key was used with a different request, which differs at these paths.
    Mismatch(Vec<Difference>),
    /// The key was canceled before any effect ran, so later requests with it are rejected.
    Abandoned,
    /// The record was purged or erased, and only a tombstone remains.
    Gone,
    /// An attempt holds the key, and its lease has not expired.
    InProgress,
    /// An attempt holds the key, but it has no valid lease or its outcome is unknown.
    UnfinishedAttempt,
    /// This transaction holds the key, for a running effect or an unfinished reservation.
    OwnEffect,
    /// Comparing the requests failed with this error.
    Incomparable(Error),
}

/// Checks `incoming` against the existing record of its key. `now` is in microseconds since 2000-01-01 UTC.
pub fn replay<'a>(
    record: &Record<'a>,
    incoming: &IncomingRequest<'a>,
    now: i64,
) -> ReplayVerdict<'a> {
    let find_mismatch = || StoredComparison::new(&record.request).mismatch(incoming);
    decide(record, incoming, now, find_mismatch)
}

/// Like [`replay`], for checking many requests against one record. `stored` must be built from that record's request. A
/// mismatch is reported without paths.
pub fn replay_one_of_many<'a>(
    record: &Record<'a>,
    stored: &StoredComparison<'_, 'a>,
    incoming: &IncomingRequest<'a>,
    now: i64,
) -> ReplayVerdict<'a> {
    decide(record, incoming, now, || {
        Ok(stored.differs_from(incoming)?.then(Vec::new)) // a mismatch with an empty list of paths
    })
}

/// Decides what a call gets for an existing record. `find_mismatch` returns `None` if the requests match.
fn decide<'a>(
    record: &Record<'a>,
    incoming: &IncomingRequest<'a>,
    now: i64,
    find_mismatch: impl FnOnce() -> Result<Option<Vec<Difference>>>,
) -> ReplayVerdict<'a> {
    match (record.state, incoming) {
        // A call that passes no request, such as `abandon_request`, returns the state `abandoned` or `gone` instead of
        // raising an error.
        (RecordState::Abandoned | RecordState::Gone, IncomingRequest::Nothing) => {
            return ReplayVerdict::Replay(Outcome::from_record(record));
        }
        // Abandoned records and tombstones store no request, so there is nothing to compare.
        (RecordState::Abandoned, _) => return ReplayVerdict::Abandoned,
        (RecordState::Gone, _) => return ReplayVerdict::Gone,
        _ => {}
    }
    match find_mismatch() {
        Ok(None) => {}
        Ok(Some(differences)) => return ReplayVerdict::Mismatch(differences),
        Err(error) => return ReplayVerdict::Incomparable(error),
    }
    if record.state.is_final() {
        return ReplayVerdict::Replay(Outcome::from_record(record));
    }
    match (record.state, record.attempt) {
        // Only an attempt can commit a pending record, so any other is this transaction's own reservation.
        (RecordState::Pending, None) => ReplayVerdict::OwnEffect,
        (RecordState::Pending, Some(attempt))
            if matches!(Lease::at(attempt.lease_until, now), Lease::Valid(_)) =>
        {
            ReplayVerdict::InProgress
        }
        _ => ReplayVerdict::UnfinishedAttempt,
    }
}

impl<'a> ReplayVerdict<'a> {
    /// Converts the verdict into the outcome to return, or the error to raise.
    pub fn into_result(self) -> Result<Outcome<'a>> {
        match self {
            ReplayVerdict::Replay(outcome) => Ok(outcome),
            ReplayVerdict::Mismatch(differences) => {
                Err(Error::mismatch(json::describe(&differences)))
            }
            ReplayVerdict::Abandoned => Err(Error::Abandoned),
            ReplayVerdict::Gone => Err(Error::Gone),
            ReplayVerdict::InProgress => Err(Error::LiveAttempt),
            ReplayVerdict::OwnEffect => Err(Error::OwnEffect),
            ReplayVerdict::Incomparable(error) => Err(error),
            ReplayVerdict::UnfinishedAttempt => Err(Error::OpenAttempt),
        }
    }
}
