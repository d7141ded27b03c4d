//! `reconcile_attempt`: an operator records a verdict on an attempt whose outcome is unknown.

use crate::attempt::change::{AttemptStore, Change, Decision, released_outcome, replay_finished};
use crate::attempt::checks;
use crate::attempt::report::{AttemptReport, to_datum};
use crate::attempt::state_machine::{AttemptState, ReconcileVerdict, Transition};
use crate::body;
use crate::error::{Error, Result};
use crate::grant::Access;
use crate::identity;
use crate::once::arguments::{self, CheckedRequest};
use crate::once::result::{self, performed_outcome};
use crate::pg::call::FunctionCall;
use crate::record::{AttemptEvent, EffectOutput, FencingToken, RecordResult, RecordState};
use crate::store::Deadline;
use crate::value::{Json, Text};
use pgrx::pg_sys::Datum;

sql_functions! {
    idempotency_reconcile_attempt_0_1(Text, Text, Text, Text, Text, Jsonb, Int, Uuid, Bool) = reconcile_attempt;
}

/// Validates the verdict and its arguments, and applies it. Only `completed` and `refused` store a response.
#[allow(clippy::too_many_arguments)]
fn reconcile_attempt<'a>(
    call: &FunctionCall<'a>,
    scope: Option<Text<'a>>,
    operation: Option<Text<'a>>,
    request_key: Option<Text<'a>>,
    verdict: Option<Text<'a>>,
    note: Option<Text<'a>>,
    response: Option<Json<'a>>,
    http_status: Option<i32>,
    expected_token: Option<&'a [u8; 16]>,
    new_provider_key: Option<bool>,
) -> Result<Datum> {
    let checked = checks::open_attempt(call, Access::Operate, scope, operation, request_key)?;
    let new_provider_key = new_provider_key.unwrap_or(false);
    let name = identity::require("verdict", verdict)?.bytes();
    let (verdict, default_status) = match name {
        b"completed" => (ReconcileVerdict::Completed, Some(200)),
        b"refused" => (ReconcileVerdict::Refused, Some(422)),
        b"retry" if new_provider_key => (ReconcileVerdict::RetryWithNewKey, None),
        b"retry" => (ReconcileVerdict::Retry, None),
        b"abandoned" => (ReconcileVerdict::Abandoned, None),
        _ => return Err(Error::InvalidVerdict),
    };
    let stores_response = default_status.is_some();
    if !stores_response && (response.is_some() || http_status.is_some()) {
        let name = String::from_utf8_lossy(name);
        return Err(Error::verdict_with_response(name));
    }
    if new_provider_key && verdict != ReconcileVerdict::RetryWithNewKey {
        return Err(Error::ProviderKeyWithoutRetry);
    }
    let reconciliation = Reconciliation {
        verdict,
        note: identity::require("note", checks::check_note(note)?)?,
        response,
        http_status: http_status
            .or(default_status)
            .map(|status| arguments::check_http_status(Some(status)))
            .transpose()?,
        expected: expected_token.copied(),
        deadline: arguments::deadline_for(&checked.contract, None)?, // no timeout argument
    };
    to_datum(call, &checked, &reconcile(&checked, &reconciliation)?)
}

/// The validated arguments of `reconcile_attempt`.
struct Reconciliation<'a> {
    verdict: ReconcileVerdict,
    note: Text<'a>,
    response: Option<Json<'a>>,
    /// `None` if the verdict stores no response.
    http_status: Option<i32>,
    /// The token, or a history entry's ID, of the run that the operator examined. The verdict fails if it is outdated.
    expected: Option<FencingToken>,
    deadline: Deadline,
}

/// Applies an operator's verdict: releases the attempt for another run, or stores its final result. If the attempt has
/// already ended, the result is compared with the stored one instead.
fn reconcile<'a>(
    checked: &CheckedRequest<'a>,
    reconciliation: &Reconciliation<'a>,
) -> Result<AttemptReport<'a>> {
    let now = || checked.store.now();
    let attempts = AttemptStore::new(checked, reconciliation.deadline)?;
    let state = match reconciliation.verdict {
        ReconcileVerdict::Completed => RecordState::Completed,
        ReconcileVerdict::Refused => RecordState::Refused,
        ReconcileVerdict::Retry | ReconcileVerdict::RetryWithNewKey => RecordState::Pending,
        ReconcileVerdict::Abandoned => RecordState::Abandoned,
    };
    attempts.require_not_reserved()?;
    let result = RecordResult {
        state,
        output: EffectOutput {
            response: reconciliation.response,
            http_status: reconciliation.http_status,
            refusal: None,
        },
        completed_at: Some(now()),
    };
    let replaces_key = reconciliation.verdict == ReconcileVerdict::RetryWithNewKey;
    // An operator holds no fencing token, so the first argument is `None`.
    let report = attempts.apply_decision(None, |found| {
        let token = found.details.token;
        // The history is needed if the attempt was released, or to look up `expected` as the ID of an entry.
        let expects_other_id = reconciliation.expected.is_some_and(|id| Some(id) != token);
        let needs_history = token.is_none() || expects_other_id;
        let transition = AttemptState::from_record(found).reconcile(
            reconciliation.verdict,
            reconciliation.expected,
            found.details.recovery_point.is_some(), // whether `checkpoint_attempt` was called
            &attempts.history_if(needs_history)?,
            now(),
        )?;
        let Transition::Becomes(next, event) = transition else {
            return replay_finished(found, checked, result);
        };
        let mut change = Change::new(found, next).with_event(event, Some(reconciliation.note));
        if next.is_released() {
            // The verdict is `retry`. Choose the idempotency key that the next run sends to the provider.
            change.details.provider_key = Some(if replaces_key {
                attempts.derive_provider_key(found.details.provider_key)?
            } else {
                attempts.provider_key_or_derive(found.details.provider_key)?
            });
            return Ok(Decision::Change(change, released_outcome(found)));
        }
        if let Some(token) = token {
            attempts.require_durable(token)?; // Fails if this transaction began the attempt.
        }
        if let Some(response) = reconciliation.response {
            body::check_attempt_response(response, &checked.contract)?;
        }
        if let Some(status) = reconciliation.http_status {
            arguments::require_final_status(&checked.contract, status, Error::transient_verdict)?;
        }
        let outcome = performed_outcome(result, Some(found.record.created_at));
        let change = change.with_result(result::to_stored(checked, result));
        Ok(Decision::Change(change, outcome))
    })?;
    let report = report.ok_or(Error::NoAttempt)?;
    if replaces_key {
        // A second entry, without a token or note, records the time from which `repeatable_for` now counts.
        let number = report.details.number;
        attempts.add_history(AttemptEvent::ProviderKeyReplaced, number, None, None)?;
    }
    Ok(report)
}
