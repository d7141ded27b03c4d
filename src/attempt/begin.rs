//! `begin_attempt`: starts an attempt or takes over one that was released or whose lease has expired. The caller that
//! acquires it, the worker, then calls an external provider, with the provider key as its idempotency key.

use crate::attempt::change::{AttemptStore, Change, set_current};
use crate::attempt::checks;
use crate::attempt::report::{AttemptReport, to_datum};
use crate::attempt::state_machine::{AttemptState, BeginDecision};
use crate::attempt::this_transaction;
use crate::contract::Contract;
use crate::error::{Error, Result};
use crate::grant::Access;
use crate::identity;
use crate::once::arguments::{self, CheckedRequest};
use crate::once::{KeyedCall, MAX_TRIES, count, first_call};
use crate::pg::call::FunctionCall;
use crate::pg::{jsonb, random, transaction};
use crate::record::{
    AttemptDetails, AttemptEvent, AttemptRecord, AttemptSummary, EffectOutput, FencingToken,
    Outcome, Record, RecordResult, RecordState, ReplayVerdict, ReportedState, StoredRequest,
    replay,
};
use crate::store::{Deadline, NewRecord};
use crate::value::{Json, Text};
use pgrx::pg_sys::Datum;

sql_functions! {
    idempotency_begin_attempt_0_1(Text, Text, Text, Jsonb, Interval, Uuid, Interval) = begin_attempt;
}

#[allow(clippy::too_many_arguments)]
fn begin_attempt<'a>(
    call: &FunctionCall<'a>,
    scope: Option<Text<'a>>,
    operation: Option<Text<'a>>,
    request_key: Option<Text<'a>>,
    request: Option<Json<'a>>,
    lease: Option<i128>,
    token: Option<&'a [u8; 16]>,
    wait_timeout: Option<i128>,
) -> Result<Datum> {
    let checked = checks::open_attempt(call, Access::Use, scope, operation, request_key)?;
    let options = BeginOptions {
        request: identity::require("request", request)?,
        lease: checks::choose_lease(&checked.contract, lease)?,
        token: token.copied(),
        deadline: arguments::deadline_for(&checked.contract, wait_timeout)?,
    };
    to_datum(call, &checked, &begin(&checked, &options)?)
}

struct BeginOptions<'a> {
    request: Json<'a>,
    /// The length of the lease, in microseconds.
    lease: i64,
    /// A fencing token chosen by the caller, which lets it retry `begin_attempt` if the response was lost.
    token: Option<FencingToken>,
    /// How long to wait for another transaction that is changing the record.
    deadline: Deadline,
}

/// Begins the attempt or reports its state. Only a caller that acquires the attempt gets a request to perform: the
/// stored request if the record has it whole, and otherwise the caller's.
fn begin<'a>(
    checked: &CheckedRequest<'a>,
    options: &BeginOptions<'a>,
) -> Result<AttemptReport<'a>> {
    let report = begin_or_find(checked, options)?;
    if report.outcome.state != ReportedState::Acquired {
        return Ok(AttemptReport {
            request: None,
            ..report
        });
    }
    set_current(checked, &report)?; // for `current_request`
    Ok(AttemptReport {
        request: report.request.or(Some(options.request)),
        ..report
    })
}

/// Inserts the attempt if its key is new. Otherwise, replays its result, reports its state or takes it over. If another
/// transaction changes the record between the read and the write, starts again, up to `MAX_TRIES` times.
fn begin_or_find<'a>(
    checked: &CheckedRequest<'a>,
    options: &BeginOptions<'a>,
) -> Result<AttemptReport<'a>> {
    let store = &checked.store;
    let call = KeyedCall::new(checked, checked.incoming(options.request), options.deadline)?;
    let attempts = AttemptStore::new(checked, options.deadline)?;
    attempts.require_not_reserved()?;
    let token = options.token.unwrap_or_else(random::uuid);
    for _ in 0..MAX_TRIES {
        let (found, timed_out) = attempts.find_current(checked)?;
        let now = store.now();
        let until = now.saturating_add(options.lease);
        let Some(found) = found else {
            if timed_out {
                count::in_progress(checked.operation);
                return Err(Error::InProgress);
            }
            first_call::check_first_call(call.contract.as_deref(), call.identity, &call.incoming)?;
            // There is no record (`None`), but a deleted record may have left its history, with used tokens.
            if !attempts.confirm_token_unused(options.token, None)? {
                continue;
            }
            match attempts.insert(&call, AttemptState::first(token, until))? {
                Some(report) => {
                    let request = Some(options.request);
                    return Ok(AttemptReport { request, ..report });
                }
                None => continue, // Another transaction inserted a record first.
            }
        };
        // Compare the requests first, so that a caller with a different request learns nothing about the attempt. Only
        // an unfinished attempt with an equal request continues after this `match`.
        match replay(&found.record, &call.incoming, now) {
            ReplayVerdict::InProgress
            | ReplayVerdict::UnfinishedAttempt
            | ReplayVerdict::OwnEffect => {}
            verdict => {
                // Unless the request differs or cannot be compared, the result is final, so it must be durable.
                use ReplayVerdict::{Incomparable, Mismatch};
                if !matches!(verdict, Mismatch(_) | Incomparable(_)) {
                    attempts.wait_until_durable(&found)?;
                }
                count::verdict(call.identity, &found.record, &verdict, now);
                let outcome = verdict.into_result()?;
                return Ok(AttemptReport::for_observer(outcome, &found, now));
            }
        }
        // `report` is `None` if another transaction has changed the record, and the loop then starts again.
        let report = match attempts.decide_begin(&found, &checked.contract, token, until, now)? {
            BeginDecision::Unknown => {
                attempts.wait_until_durable(&found)?;
                Some(unknown_report(&found))
            }
            BeginDecision::InProgress => Some(in_progress_report(&found, now)),
            // Another transaction is still changing the record, so this call cannot acquire the attempt.
            _ if timed_out => Some(in_progress_report(&found, now)),
            BeginDecision::AlreadyHeld(next) => {
                // The caller is retrying after a lost response. The commit that began the attempt may not be durable
                // yet, and a synchronous commit of this transaction makes it so.
                transaction::force_synchronous_commit();
                let mut change = Change::new(&found, next);
                // Reuse the stored provider key, even if the HMAC secret that it was derived from has changed.
                let key = attempts.provider_key_or_derive(found.details.provider_key)?;
                change.details.provider_key = Some(key);
                let changed = attempts.update(&found, &change)?;
                let outcome = Outcome::acquired(found.record.created_at);
                changed.map(|changed| AttemptReport::for_worker(outcome, &changed))
            }
            BeginDecision::TakenOver(next) => {
                if attempts.confirm_token_unused(options.token, Some(&found))? {
                    attempts.take_over(&found, next)?
                } else {
                    None
                }
            }
            BeginDecision::Expired(next) => attempts.expire(&found, next)?,
        };
        if let Some(report) = report {
            if report.outcome.state == ReportedState::InProgress {
                count::in_progress(checked.operation);
            }
            // Return the first attempt's request, so that the provider receives an identical request every time. If the
            // stored request is redacted, `begin` falls back to the caller's request.
            let request = report
                .request
                .filter(|_| !is_redacted(&found.record.request));
            return Ok(AttemptReport { request, ..report });
        }
    }
    Err(Error::Serialization)
}

/// Whether the record stores a redacted request or only a digest. This is read from the record's `comparison` column,
/// which has a digest in both cases, because the contract may have changed since the record was written.
fn is_redacted(request: &StoredRequest<'_>) -> bool {
    matches!(*request, StoredRequest::Body { comparison: Some(json), .. } if jsonb::has_member(json, "digest"))
}

impl<'a> AttemptStore<'_, 'a> {
    /// Decides whether the caller with `token` acquires an existing attempt, with a lease that ends at `until`.
    pub(super) fn decide_begin(
        &self,
        found: &AttemptRecord<'a>,
        contract: &Contract,
        token: FencingToken,
        until: i64,
        now: i64,
    ) -> Result<BeginDecision> {
        // `repeatable` declares that the provider recognizes a provider key until the key's age is `repeatable_for`.
        let is_repeatable = |key_issued_at: i64| {
            let age = now.saturating_sub(key_issued_at);
            contract.repeatable && contract.repeat_limit().is_none_or(|limit| age < limit)
        };
        let (state, created_at) = (AttemptState::from_record(found), found.record.created_at);
        // Even if the request is not repeatable, or is older than `repeatable_for`, the history can allow a takeover:
        // it may show that no run of a released attempt called the provider, or that a new provider key restarted that
        // period. Read the history only in those cases.
        let needs_history =
            !is_repeatable(created_at) && (state.is_released() || contract.repeatable);
        let history = self.history_if(needs_history)?;
        let key_issued_at = history.provider_key_replaced_at().unwrap_or(created_at);
        Ok(state.begin(token, until, is_repeatable(key_issued_at), &history, now))
    }

    /// Rejects a caller's fencing token that is in the key's history, because a replaced worker may still be using it.
    /// Returns `true` if the token is unused or `None`. Returns `false` instead of failing if the record is no longer
    /// `found`: a concurrent retry may have just stored the token, so the caller must read the record again.
    fn confirm_token_unused(
        &self,
        token: Option<FencingToken>,
        found: Option<&AttemptRecord<'a>>,
    ) -> Result<bool> {
        let history = match token {
            Some(_) => self.store.history(self.identity)?,
            None => return Ok(true),
        };
        if !history.iter().any(|entry| entry.token == token) {
            return Ok(true);
        }
        if self.store.find_attempt(self.identity)?.as_ref() == found {
            return Err(Error::StaleToken);
        }
        Ok(false)
    }

    /// Inserts the record of a key's first run, and records the event `Begun`, without a note. Returns `None` if
    /// another transaction has inserted a record first.
    fn insert(
        &self,
        call: &KeyedCall<'a>,
        state: AttemptState,
    ) -> Result<Option<AttemptReport<'a>>> {
        // Derive the provider key before inserting the record. The derivation can wait for another transaction that is
        // creating the HMAC secret, and waiting with an uncommitted record could deadlock.
        let provider_key = self.derive_provider_key(None)?; // no earlier key to replace
        let details = AttemptDetails {
            number: state.number,
            lease_until: state.lease_until,
            token: state.token,
            provider_key: Some(provider_key),
            ..AttemptDetails::default()
        };
        let request = call
            .incoming
            .to_stored(self.memory, call.contract.as_deref());
        let new_record = NewRecord {
            identity: self.identity,
            request: &request,
            result: &RecordResult::PENDING,
            updated_account: None,
            deadline: self.deadline,
        };
        let Some(created_at) = self.store.reserve_attempt(&new_record, &details)? else {
            return Ok(None);
        };
        let record = Record {
            state: RecordState::Pending,
            request,
            output: EffectOutput::default(),
            attempt: Some(AttemptSummary {
                number: details.number,
                lease_until: details.lease_until,
            }),
            created_at,
            completed_at: None,
        };
        let begun = AttemptRecord {
            record,
            details,
            xmin: 0, // Not needed, because this call does not update the record.
        };
        self.record_event(&begun, AttemptEvent::Begun, state.number, state.token, None)?;
        Ok(Some(self.register_acquired(&begun)))
    }

    /// Transfers an attempt that was released, or whose lease has expired, to a new worker, and records the event
    /// without a note. Returns `None` if another transaction has changed the record.
    pub(super) fn take_over(
        &self,
        found: &AttemptRecord<'a>,
        next: AttemptState,
    ) -> Result<Option<AttemptReport<'a>>> {
        let mut change = Change::new(found, next).with_event(AttemptEvent::TakenOver, None);
        let key = self.provider_key_or_derive(found.details.provider_key)?;
        change.details.provider_key = Some(key);
        let changed = self.update(found, &change)?;
        Ok(changed.map(|changed| self.register_acquired(&changed)))
    }

    /// Marks the attempt's outcome as unknown because it cannot be taken over safely, and records the event without a
    /// note. Returns `None` if another transaction has changed the record.
    pub(super) fn expire(
        &self,
        found: &AttemptRecord<'a>,
        next: AttemptState,
    ) -> Result<Option<AttemptReport<'a>>> {
        let change = Change::new(found, next).with_event(AttemptEvent::Expired, None);
        let changed = self.update(found, &change)?;
        Ok(changed.as_ref().map(unknown_report))
    }

    /// Builds the report for the caller that has just acquired the attempt. Also remembers the token, so that
    /// `require_durable` can prevent this transaction from finishing an attempt whose record it has not committed.
    fn register_acquired(&self, attempt: &AttemptRecord<'a>) -> AttemptReport<'a> {
        if let Some(token) = attempt.details.token {
            this_transaction::add_begun(self.identity.to_owned(), token);
        }
        AttemptReport::for_worker(Outcome::acquired(attempt.record.created_at), attempt)
    }
}

fn unknown_report<'a>(found: &AttemptRecord<'a>) -> AttemptReport<'a> {
    // The last argument is the current time. Only the report of an attempt in progress uses it, so 0 will do.
    AttemptReport::for_observer(Outcome::from_record(&found.record), found, 0)
}

fn in_progress_report<'a>(found: &AttemptRecord<'a>, now: i64) -> AttemptReport<'a> {
    let outcome = Outcome {
        state: ReportedState::InProgress,
        ..Outcome::acquired(found.record.created_at)
    };
    AttemptReport::for_observer(outcome, found, now)
}
