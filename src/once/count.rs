//! Maps call results to the counters of `idempotency_metrics`. The store counts most waits.

use crate::error::Error;
use crate::identity::{Identity, Operation};
use crate::record::{Record, RecordState, ReplayVerdict};
use crate::store::counters::{self, Count};

/// Counts the final verdict of a retry.
pub fn verdict<'a>(
    identity: Identity<'a>,
    record: &Record<'a>,
    verdict: &ReplayVerdict<'a>,
    now: i64,
) {
    let count = match verdict {
        ReplayVerdict::Replay(_) => {
            let finished_at = record.completed_at.unwrap_or(record.created_at);
            Count::Replayed(now.saturating_sub(finished_at))
        }
        ReplayVerdict::Mismatch(_) => Count::Mismatched,
        ReplayVerdict::Abandoned | ReplayVerdict::Gone => Count::Gone,
        ReplayVerdict::InProgress => Count::InProgress,
        ReplayVerdict::Unsettled | ReplayVerdict::OwnEffect | ReplayVerdict::Incomparable(_) => {
            return
        }
    };
    self::count(identity.operation(), count);
}

/// Counts a call that has performed its effect and left this state.
pub fn performed(operation: Operation<'_>, state: RecordState) {
    count(
        operation,
        match state {
            RecordState::Refused => Count::Refused,
            _ => Count::Executed,
        },
    );
}

/// Counts a call that had no key, besides what it has performed.
pub fn without_key(operation: Operation<'_>) {
    count(operation, Count::WithoutKey);
}

/// Counts a call whose effect has failed, if that is a refusal.
pub fn failed(operation: Operation<'_>, error: &Error) {
    if *error == Error::InsufficientBalance {
        count(operation, Count::Refused);
    }
}

/// Counts a delivery whose message cannot even be compared with the one that was accepted.
pub fn mismatched(operation: Operation<'_>) {
    count(operation, Count::Mismatched);
}

/// Counts a call that has waited where the store could not tell.
pub fn waited(operation: Operation<'_>) {
    count(operation, Count::Waited);
}

/// Counts a call that must be retried later.
pub fn in_progress(operation: Operation<'_>) {
    count(operation, Count::InProgress);
}

/// Counts a call on an attempt that would have to wait longer than it may, and returns its error.
pub fn too_long(operation: Operation<'_>) -> Error {
    in_progress(operation);
    Error::InProgress
}

fn count(operation: Operation<'_>, count: Count) {
    counters::count(operation.name().bytes(), count);
}

/// Counts a message by its position. Of a redelivery it is not known when its message was accepted.
pub fn by_position(is_beyond: bool) {
    let count = if is_beyond {
        Count::Executed
    } else {
        Count::Replayed(0)
    };
    self::count(Operation::Accept, count);
}
