//! The state transitions of an attempt. This module does not call the server: the current time is an argument.
//!
//! A worker may change an attempt only with the current token. The lease only determines when another caller may take
//! the attempt over, so a worker whose lease has expired may still finish it before a takeover. The caller stores a
//! transition by compare-and-set against the state from which it was computed.
//!
//! A checkpoint is the progress that a worker saved with `checkpoint_attempt`. The provider is the external service
//! that a worker calls. Times are microseconds since 2000-01-01 UTC.

use crate::attempt::history::History;
use crate::error::{Error, Result};
use crate::record::{
    AttemptEvent, AttemptRecord, FencingToken, Lease, RELEASED_LEASE, RecordState,
};

/// The fields of an attempt that transitions read and change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct AttemptState {
    pub state: RecordState,
    /// The attempt number: 1 for the key's first run, incremented at each takeover.
    pub number: i32,
    /// The current worker's fencing token, or `None` if the attempt has no worker.
    pub token: Option<FencingToken>,
    pub lease_until: Option<i64>,
}

/// The result of finishing or reconciling an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Transition {
    /// The attempt moves to this state, and the event is appended to its history.
    Becomes(AttemptState, AttemptEvent),
    /// The attempt had already finished. The caller must check whether the stored result equals the new one.
    AlreadyFinished,
}

/// The result of trying to begin an attempt on a key that already has an unfinished attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BeginDecision {
    /// The caller already holds the current token, so it is retrying after a lost response.
    AlreadyHeld(AttemptState),
    TakenOver(AttemptState),
    /// The lease of another worker has not expired.
    InProgress,
    /// The provider may have been called and the request cannot safely be sent again, so the outcome becomes unknown.
    Expired(AttemptState),
    /// The attempt's outcome was already marked as unknown.
    Unknown,
}

/// An operator's decision on an attempt whose outcome is unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReconcileVerdict {
    Completed,
    Refused,
    /// The request may be sent again with the same provider key.
    Retry,
    /// The request may be sent again with a new provider key, so that the provider treats it as new.
    RetryWithNewKey,
    /// Nothing was performed, and a later request with the key is rejected.
    Abandoned,
}

impl AttemptState {
    pub fn from_record(attempt: &AttemptRecord<'_>) -> Self {
        AttemptState {
            state: attempt.record.state,
            number: attempt.details.number,
            token: attempt.details.token,
            lease_until: attempt.details.lease_until,
        }
    }

    /// The state of a key's first attempt, held by `token` with a lease that ends at `until`.
    pub fn first(token: FencingToken, until: i64) -> Self {
        AttemptState {
            state: RecordState::Pending,
            number: 1,
            token: Some(token),
            lease_until: Some(until),
        }
    }

    /// The state of the next attempt, held by `token` with a lease that ends at `until`.
    fn taken_over_by(self, token: FencingToken, until: i64) -> Self {
        AttemptState {
            number: self.number.saturating_add(1),
            ..AttemptState::first(token, until)
        }
    }

    fn with_lease_until(self, until: i64) -> Self {
        AttemptState {
            lease_until: Some(until),
            ..self
        }
    }

    fn finished_as(self, state: RecordState) -> Self {
        AttemptState {
            state,
            lease_until: None,
            ..self
        }
    }

    fn marked_unknown(self, now: i64) -> Self {
        AttemptState {
            state: RecordState::Unknown,
            // End the lease now, unless it has already expired.
            lease_until: Some(self.lease_until.map_or(now, |until| until.min(now))),
            ..self
        }
    }

    /// Returns the state after a release: still pending, but without a worker or a valid token.
    fn released(self) -> Self {
        AttemptState {
            state: RecordState::Pending,
            token: None,
            lease_until: Some(RELEASED_LEASE),
            ..self
        }
    }

    pub fn is_released(self) -> bool {
        self.state == RecordState::Pending && self.lease_until == Some(RELEASED_LEASE)
    }

    pub fn is_held_by(self, token: FencingToken) -> bool {
        self.token == Some(token)
    }

    fn require_token(self, token: FencingToken) -> Result<()> {
        if self.is_held_by(token) {
            Ok(())
        } else {
            Err(Error::StaleToken)
        }
    }

    /// Decides whether the caller with `token` acquires this pending or unknown attempt, with a lease until `until`.
    /// `is_repeatable` is whether the provider may safely be called twice. `history` is used only after a release.
    pub fn begin(
        self,
        token: FencingToken,
        until: i64,
        is_repeatable: bool,
        history: &History<'_>,
        now: i64,
    ) -> BeginDecision {
        if self.state != RecordState::Pending {
            return BeginDecision::Unknown;
        }
        if self.is_held_by(token) {
            return BeginDecision::AlreadyHeld(self.with_lease_until(until));
        }
        match Lease::at(self.lease_until, now) {
            Lease::Valid(_) => BeginDecision::InProgress,
            Lease::Released if !is_repeatable && history.may_have_acted(self.number) => {
                // The provider may have been called, so the outcome is unknown. Set `lease_until` to the time of the
                // release, because the monitoring views report it as the time since which the attempt has needed
                // attention.
                let released_at = history.last_event_at().unwrap_or(now);
                BeginDecision::Expired(self.with_lease_until(released_at).marked_unknown(now))
            }
            Lease::Released => BeginDecision::TakenOver(self.taken_over_by(token, until)),
            // The token is missing only if the record was modified outside the extension, so take no risk then.
            Lease::Expired if is_repeatable && self.token.is_some() => {
                BeginDecision::TakenOver(self.taken_over_by(token, until))
            }
            Lease::Expired | Lease::Missing => BeginDecision::Expired(self.marked_unknown(now)),
        }
    }

    /// Extends the lease to `until`. Returns `None` if the token is old or the attempt is no longer pending.
    pub fn renew(self, token: FencingToken, until: i64) -> Option<Self> {
        let may_renew = self.state == RecordState::Pending && self.is_held_by(token);
        may_renew.then(|| self.with_lease_until(until))
    }

    /// Returns the state after `checkpoint_attempt`, which extends the lease of a pending attempt. Fails if the token
    /// is old or the attempt has finished.
    pub fn checkpoint(self, token: FencingToken, until: i64) -> Result<Self> {
        self.require_token(token)?;
        match self.state {
            RecordState::Pending => Ok(self.with_lease_until(until)),
            // The attempt is marked as unknown, but its worker may only be slow. Accept the checkpoint, because it
            // helps the operator who reconciles the attempt.
            RecordState::Unknown => Ok(self),
            _ => Err(Error::Ended),
        }
    }

    /// Finishes the attempt in `state`, which is completed or refused. Fails if the token is old.
    pub fn finish(self, token: FencingToken, state: RecordState) -> Result<Transition> {
        self.require_token(token)?;
        let event = match state {
            RecordState::Refused => AttemptEvent::Refused,
            _ => AttemptEvent::Completed,
        };
        Ok(match self.state {
            RecordState::Pending | RecordState::Unknown => {
                Transition::Becomes(self.finished_as(state), event)
            }
            _ => Transition::AlreadyFinished,
        })
    }

    /// Ends the lease and marks the outcome as unknown. Fails if the token is old or the attempt has finished.
    pub fn mark_unknown(self, token: FencingToken, now: i64) -> Result<Self> {
        self.require_token(token)?;
        match self.state {
            RecordState::Pending | RecordState::Unknown => Ok(self.marked_unknown(now)),
            _ => Err(Error::Ended),
        }
    }

    /// Releases a pending attempt. Fails if the token is old, the outcome is unknown or the attempt has finished.
    pub fn release(self, token: FencingToken) -> Result<Self> {
        self.require_token(token)?;
        match self.state {
            RecordState::Pending => Ok(self.released()),
            RecordState::Unknown => Err(Error::UnknownOutcome),
            _ => Err(Error::Ended),
        }
    }

    /// Applies an operator's verdict. `expected` identifies the attempt that the operator examined, by its fencing
    /// token or the ID of a history entry. If it is given and does not match, this fails with `StaleToken`. `history`
    /// is needed unless the attempt has a token, and `expected` is that token or `None`.
    pub fn reconcile(
        self,
        verdict: ReconcileVerdict,
        expected: Option<FencingToken>,
        has_checkpoint: bool,
        history: &History<'_>,
        now: i64,
    ) -> Result<Transition> {
        let may_have_acted = history.may_have_acted(self.number);
        // A released attempt has no token. If the provider may have been called, its last worker's token identifies it.
        let last_token = history.last_worker().filter(|_| may_have_acted);
        let token = self.token.or(last_token);
        let is_current = |id| Some(id) == token || history.is_current_entry(id, self.number);
        if expected.is_some_and(|id| !is_current(id)) {
            return Err(Error::StaleToken);
        }
        // Check that the state allows a verdict. An unknown outcome, or an expired or missing lease, always does.
        match (self.state, Lease::at(self.lease_until, now)) {
            (RecordState::Unknown, _) => {}
            (RecordState::Pending, Lease::Expired | Lease::Missing) => {}
            (RecordState::Pending, Lease::Valid(_)) => return Err(Error::LeaseRunning),
            (RecordState::Pending, Lease::Released) => {
                // If an operator has released the attempt with the verdict `retry`, only a final verdict can replace
                // that, and only with `expected`, which proves that the second operator has seen the first verdict.
                let is_final = !matches!(
                    verdict,
                    ReconcileVerdict::Retry | ReconcileVerdict::RetryWithNewKey
                );
                let has_verdict = history.last_retry_verdict(self.number) == Some(self.number);
                if has_verdict && !(is_final && expected.is_some()) {
                    return Err(Error::HasVerdict);
                }
                if verdict == ReconcileVerdict::Retry && !may_have_acted {
                    return Err(Error::WasReleased); // It can run again without a verdict.
                }
            }
            _ => return Ok(Transition::AlreadyFinished),
        }
        Ok(match verdict {
            ReconcileVerdict::Completed => Transition::Becomes(
                self.finished_as(RecordState::Completed),
                AttemptEvent::ReconciledCompleted,
            ),
            ReconcileVerdict::Refused => Transition::Becomes(
                self.finished_as(RecordState::Refused),
                AttemptEvent::ReconciledRefused,
            ),
            ReconcileVerdict::Retry | ReconcileVerdict::RetryWithNewKey => {
                Transition::Becomes(self.released(), AttemptEvent::ReconciledRetry)
            }
            ReconcileVerdict::Abandoned => {
                if !self.is_released() || may_have_acted || has_checkpoint {
                    return Err(Error::MayHaveActed);
                }
                Transition::Becomes(
                    self.finished_as(RecordState::Abandoned),
                    AttemptEvent::Abandoned,
                )
            }
        })
    }

    /// Returns the state after `abandon_request`, or `None` if the provider may have been called. That is ruled out
    /// only if there is no checkpoint, and every run (all those after number 0) ended with `release_attempt`.
    pub fn abandon(self, has_checkpoint: bool, history: &History<'_>) -> Option<Self> {
        (self.is_released() && !has_checkpoint && history.all_released(0, self.number))
            .then(|| self.finished_as(RecordState::Abandoned))
    }
}

#[cfg(test)]
mod tests;
