//! `abandon_request` for a key with an unfinished attempt, whose worker may have called an external provider.

use crate::attempt::change::{AttemptStore, Change};
use crate::attempt::state_machine::AttemptState;
use crate::error::{Error, Result};
use crate::once::MAX_TRIES;
use crate::once::arguments::CheckedRequest;
use crate::once::result::performed_outcome;
use crate::record::{AttemptEvent, Outcome, RecordResult, RecordState, ReportedState};
use crate::store::{Deadline, Store};

/// Marks the key as abandoned if it is certain that no worker called the provider: every run ended with
/// `release_attempt`, and none saved progress with `checkpoint_attempt`. Otherwise changes nothing, and returns the
/// final outcome, or the state `unknown` if there is none. Fails with 55P03 if the lease is valid or `deadline` passes.
pub fn abandon<'a>(checked: &CheckedRequest<'a>, deadline: Deadline) -> Result<Outcome<'a>> {
    let attempts = AttemptStore::new(checked, deadline)?;
    for _ in 0..MAX_TRIES {
        let (found, timed_out) = attempts.find_current(checked)?;
        let now = checked.store.now();
        // If the wait timed out, or the record was deleted meanwhile, the caller must retry.
        let Some(found) = found.filter(|_| !timed_out) else {
            return Err(Store::fail_with_timeout(checked.operation));
        };
        let outcome = Outcome::from_record_at(&found.record, now);
        match outcome.state {
            ReportedState::InProgress => return Err(Error::LiveAttempt),
            ReportedState::Expired | ReportedState::Released => {}
            _ => {
                // The attempt has finished or is already marked as unknown, so only report that.
                attempts.wait_until_durable(&found)?;
                return Ok(outcome);
            }
        }
        let state = AttemptState::from_record(&found);
        let history = attempts.history_if(state.is_released())?;
        let has_checkpoint = found.details.recovery_point.is_some();
        let Some(abandoned) = state.abandon(has_checkpoint, &history) else {
            return Ok(Outcome {
                state: ReportedState::Stored(RecordState::Unknown),
                ..outcome
            });
        };
        let result = RecordResult {
            state: RecordState::Abandoned,
            completed_at: Some(now),
            ..RecordResult::PENDING
        };
        let change = Change::new(&found, abandoned)
            .with_result(result)
            .with_event(AttemptEvent::Abandoned, None); // no note
        if attempts.update(&found, &change)?.is_some() {
            return Ok(performed_outcome(result, Some(found.record.created_at)));
        }
    }
    Err(Error::Serialization) // In every try, another transaction changed the record first.
}
