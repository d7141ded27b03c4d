//! The functions that an attempt's owner calls with its fencing token: `renew_attempt`, `checkpoint_attempt`,
//! `complete_attempt`, `refuse_attempt`, `mark_attempt_unknown`, `release_attempt` and `retry_attempt`.

use crate::attempt::change::{
    released, replay_end, set_current, AttemptStore, Change, Decision, ENDED_DIFFERENTLY,
};
use crate::attempt::checks;
use crate::attempt::report::{pack, AttemptReport};
use crate::attempt::state_machine::{AttemptState, Transition};
use crate::error::{Error, Result};
use crate::grant::Access;
use crate::identity;
use crate::once::arguments::{self, CheckedRequest};
use crate::once::count;
use crate::once::result::{self, finished, performed};
use crate::pg::call::FunctionCall;
use crate::pg::transaction;
use crate::record::{
    AttemptEvent, AttemptRecord, FencingToken, HistoryEntry, Outcome, RecordState,
};
use crate::value::{Json, Text};
use pgrx::pg_sys::Datum;

sql_functions! {
    idempotency_renew_attempt_0_1(Text, Text, Text, Uuid, Interval) = renew;
    idempotency_checkpoint_attempt_0_1(Text, Text, Text, Uuid, Text, Jsonb, Interval) = checkpoint;
    idempotency_complete_attempt_0_1(Text, Text, Text, Uuid, Jsonb, Int) = complete;
    idempotency_refuse_attempt_0_1(Text, Text, Text, Uuid, Jsonb, Int) = refuse;
    idempotency_mark_attempt_unknown_0_1(Text, Text, Text, Uuid, Text) = mark_unknown;
    idempotency_release_attempt_0_1(Text, Text, Text, Uuid, Text) = release;
    idempotency_retry_attempt_0_2(Text, Text, Text, Uuid, Text) = retry;
}

fn renew<'a>(
    call: &FunctionCall<'a>,
    scope: Option<Text<'a>>,
    operation: Option<Text<'a>>,
    request_key: Option<Text<'a>>,
    token: Option<&'a [u8; 16]>,
    lease: Option<i128>,
) -> Result<Datum> {
    by_owner(call, [scope, operation, request_key], token, |owner| {
        owner.renew(checks::lease(&owner.checked.contract, lease)?)
    })
}

#[allow(clippy::too_many_arguments)]
fn checkpoint<'a>(
    call: &FunctionCall<'a>,
    scope: Option<Text<'a>>,
    operation: Option<Text<'a>>,
    request_key: Option<Text<'a>>,
    token: Option<&'a [u8; 16]>,
    recovery_point: Option<Text<'a>>,
    recovery_data: Option<Json<'a>>,
    lease: Option<i128>,
) -> Result<Datum> {
    by_owner(call, [scope, operation, request_key], token, |owner| {
        let contract = &owner.checked.contract;
        let recovery_point = identity::name("recovery_point", recovery_point)?;
        if let Some(data) = recovery_data {
            arguments::accepted(contract, "recovery_data", data)?;
        }
        owner.checkpoint(
            recovery_point,
            recovery_data,
            checks::lease(contract, lease)?,
        )
    })
}

fn complete<'a>(
    call: &FunctionCall<'a>,
    scope: Option<Text<'a>>,
    operation: Option<Text<'a>>,
    request_key: Option<Text<'a>>,
    token: Option<&'a [u8; 16]>,
    response: Option<Json<'a>>,
    http_status: Option<i32>,
) -> Result<Datum> {
    by_owner(call, [scope, operation, request_key], token, |owner| {
        owner.finish(RecordState::Completed, response, http_status)
    })
}

fn refuse<'a>(
    call: &FunctionCall<'a>,
    scope: Option<Text<'a>>,
    operation: Option<Text<'a>>,
    request_key: Option<Text<'a>>,
    token: Option<&'a [u8; 16]>,
    response: Option<Json<'a>>,
    http_status: Option<i32>,
) -> Result<Datum> {
    by_owner(call, [scope, operation, request_key], token, |owner| {
        owner.finish(RecordState::Refused, response, http_status)
    })
}

fn mark_unknown<'a>(
    call: &FunctionCall<'a>,
    scope: Option<Text<'a>>,
    operation: Option<Text<'a>>,
    request_key: Option<Text<'a>>,
    token: Option<&'a [u8; 16]>,
    note: Option<Text<'a>>,
) -> Result<Datum> {
    by_owner(call, [scope, operation, request_key], token, |owner| {
        owner.mark_unknown(checks::note(note)?)
    })
}

fn release<'a>(
    call: &FunctionCall<'a>,
    scope: Option<Text<'a>>,
    operation: Option<Text<'a>>,
    request_key: Option<Text<'a>>,
    token: Option<&'a [u8; 16]>,
    note: Option<Text<'a>>,
) -> Result<Datum> {
    by_owner(call, [scope, operation, request_key], token, |owner| {
        owner.release(AttemptEvent::Released, checks::note(note)?)
    })
}

fn retry<'a>(
    call: &FunctionCall<'a>,
    scope: Option<Text<'a>>,
    operation: Option<Text<'a>>,
    request_key: Option<Text<'a>>,
    token: Option<&'a [u8; 16]>,
    note: Option<Text<'a>>,
) -> Result<Datum> {
    by_owner(call, [scope, operation, request_key], token, |owner| {
        owner.release(AttemptEvent::Retried, checks::note(note)?)
    })
}

/// Validates the scope, operation, request key and fencing token, runs `act`, and returns its report as an
/// `idempotency_attempt` row.
fn by_owner<'a>(
    call: &FunctionCall<'a>,
    [scope, operation, request_key]: [Option<Text<'a>>; 3],
    token: Option<&'a [u8; 16]>,
    act: impl FnOnce(&AttemptOwner<'_, 'a>) -> Result<AttemptReport<'a>>,
) -> Result<Datum> {
    let checked = checks::attempt(call, Access::Use, scope, operation, request_key)?;
    let owner = AttemptOwner {
        checked: &checked,
        token: *identity::required("token", token)?,
        attempts: AttemptStore::of(&checked, arguments::deadline_for(&checked.contract, None)?)?,
    };
    pack(call, &checked, &act(&owner)?)
}

/// The validated arguments of a call that passes a fencing token. The token may be stale, so each method compares it
/// with the record's token.
struct AttemptOwner<'o, 'a> {
    checked: &'o CheckedRequest<'a>,
    token: FencingToken,
    attempts: AttemptStore<'o, 'a>,
}

impl<'a> AttemptOwner<'_, 'a> {
    fn now(&self) -> i64 {
        self.checked.store.now()
    }

    /// Extends the lease to `lease` microseconds from now. A stale token is not an error: the call then only reports
    /// the attempt's current state.
    fn renew(&self, lease: i64) -> Result<AttemptReport<'a>> {
        let report = self.attempts.decide(Some(self.token), |found| {
            let (state, now) = (AttemptState::of(found), self.now());
            if let Some(next) = state.renew(self.token, now.saturating_add(lease)) {
                let outcome = Outcome::acquired(found.record.created_at);
                return Ok(Decision::Change(Change::of(found, next), outcome));
            }
            let outcome = Outcome::at(&found.record, now);
            Ok(Decision::Report(if state.is_held_by(self.token) {
                AttemptReport::to_owner(outcome, found)
            } else {
                AttemptReport::to_other(outcome, found, now)
            }))
        })?;
        let report = report.unwrap_or(AttemptReport::GONE);
        if report.details.token == Some(self.token) {
            set_current(self.checked, &report)?;
        }
        Ok(report)
    }

    /// Stores the recovery point, and extends the lease to `lease` microseconds from now.
    fn checkpoint(
        &self,
        recovery_point: Text<'a>,
        recovery_data: Option<Json<'a>>,
        lease: i64,
    ) -> Result<AttemptReport<'a>> {
        // The owner calls the provider next, so the recovery point must survive a crash.
        transaction::force_synchronous_commit();
        self.decide(|found| {
            let until = self.now().saturating_add(lease);
            let next = AttemptState::of(found).checkpoint(self.token, until)?;
            let mut change = Change::of(found, next);
            change.details.recovery_point = Some(recovery_point);
            change.details.recovery_data = recovery_data;
            let outcome = match next.state {
                RecordState::Pending => Outcome::acquired(found.record.created_at),
                _ => Outcome::of(&found.record),
            };
            Ok(Decision::Change(change, outcome))
        })
    }

    /// Ends the attempt as completed or refused. A retry with an equal response returns the stored outcome.
    fn finish(
        &self,
        state: RecordState,
        response: Option<Json<'a>>,
        http_status: Option<i32>,
    ) -> Result<AttemptReport<'a>> {
        let response = identity::required("response", response)?;
        let http_status = arguments::http_status(http_status)?;
        let contract = &self.checked.contract;
        let result = finished(state, response, http_status, self.now());
        let report =
            self.decide(
                |found| match AttemptState::of(found).finish(self.token, state)? {
                    Transition::Becomes(next, event) => {
                        self.attempts.require_durable(self.token)?;
                        arguments::response(contract, response)?;
                        arguments::final_status(contract, http_status, TRANSIENT)?;
                        let change = Change::of(found, next)
                            .with_result(result::stored(self.checked, result))
                            .with_event(event, None);
                        let outcome = performed(result, Some(found.record.created_at));
                        Ok(Decision::Change(change, outcome))
                    }
                    Transition::HasEnded => replay_end(found, self.checked, result),
                },
            )?;
        if !report.outcome.replayed {
            count::performed(self.checked.operation, state);
        }
        Ok(report)
    }

    /// Marks the attempt's outcome as unknown. A retry with an equal note changes nothing and returns the same outcome.
    fn mark_unknown(&self, note: Option<Text<'a>>) -> Result<AttemptReport<'a>> {
        self.decide(|found| {
            let next = AttemptState::of(found).mark_unknown(self.token, self.now())?;
            self.attempts.require_durable(self.token)?;
            let change = Change::of(found, next).with_event(AttemptEvent::MarkedUnknown, note);
            let outcome = performed(change.result, Some(found.record.created_at));
            if found.record.state == RecordState::Unknown {
                let history = self.attempts.store.history(self.attempts.identity)?;
                let is_mark = |entry: &&HistoryEntry<'_>| {
                    entry.event == AttemptEvent::MarkedUnknown && entry.token == Some(self.token)
                };
                // Use the latest `MarkedUnknown` entry for this token. There can be several if the record was restored
                // from a backup and then marked as unknown again.
                match history.iter().rfind(is_mark) {
                    Some(entry) if entry.note == note => {
                        return Ok(Decision::Report(AttemptReport::to_owner(outcome, found)))
                    }
                    Some(_) => return Err(ENDED_DIFFERENTLY),
                    None => {}
                }
            }
            Ok(Decision::Change(change, outcome))
        })
    }

    /// Releases the attempt, so that the next caller can begin it immediately. `event` is `Released` if the provider
    /// was not called. It is `Retried` if the provider was called but deduplicates requests, so that calling it again
    /// is safe.
    fn release(&self, event: AttemptEvent, note: Option<Text<'a>>) -> Result<AttemptReport<'a>> {
        self.decide(|found| {
            let next = AttemptState::of(found).release(self.token)?;
            if event == AttemptEvent::Retried {
                if !self.checked.contract.repeatable {
                    return Err(NOT_REPEATABLE);
                }
                // `retry_attempt` means that the provider was called. Calling the provider is safe only after the
                // attempt's record has been committed.
                self.attempts.require_durable(self.token)?;
            }
            let change = Change::of(found, next).with_event(event, note);
            Ok(Decision::Change(change, released(found)))
        })
    }

    fn decide(
        &self,
        decide: impl Fn(&AttemptRecord<'a>) -> Result<Decision<'a>>,
    ) -> Result<AttemptReport<'a>> {
        let report = self.attempts.decide(Some(self.token), decide)?;
        let report = report.ok_or(Error::StaleAttempt)?;
        set_current(self.checked, &report)?;
        Ok(report)
    }
}

const TRANSIENT: &str =
    "Call release_attempt() if nothing was performed, or call the provider again.";

const NOT_REPEATABLE: Error = Error::WrongState {
    detail: "The operation's contract does not set repeatable.",
    hint: "Call mark_attempt_unknown(). If the provider deduplicates by the provider key, set repeatable and repeatable_for with configure_operation().",
};
