//! `reconcile_attempt`: an operator records a verdict on an attempt whose outcome is unknown.

use crate::attempt::change::{released, replay_end, AttemptStore, Change, Decision};
use crate::attempt::checks;
use crate::attempt::report::{pack, AttemptReport};
use crate::attempt::state_machine::{AttemptState, ReconcileVerdict, Transition};
use crate::error::{Error, Result};
use crate::grant::Access;
use crate::identity;
use crate::once::arguments::{self, CheckedRequest};
use crate::once::result::{self, performed};
use crate::pg::call::FunctionCall;
use crate::record::{AttemptEvent, EffectOutput, FencingToken, RecordResult, RecordState};
use crate::store::Deadline;
use crate::value::{Json, Text};
use pgrx::pg_sys::Datum;

sql_functions! {
    idempotency_reconcile_attempt_0_1(Text, Text, Text, Text, Text, Jsonb, Int, Uuid, Bool) = reconcile;
}

#[allow(clippy::too_many_arguments)]
fn reconcile<'a>(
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
    let checked = checks::attempt(call, Access::Operate, scope, operation, request_key)?;
    let new_provider_key = new_provider_key.unwrap_or(false);
    let name = identity::required("verdict", verdict)?.bytes();
    let (verdict, default_status) = match name {
        b"completed" => (ReconcileVerdict::Completed, Some(200)),
        b"refused" => (ReconcileVerdict::Refused, Some(422)),
        b"retry" if new_provider_key => (ReconcileVerdict::RetryWithNewKey, None),
        b"retry" => (ReconcileVerdict::Retry, None),
        b"abandoned" => (ReconcileVerdict::Abandoned, None),
        _ => {
            return Err(Error::argument(
                "verdict must be completed, refused, retry or abandoned",
                "Pass \"completed\" or \"refused\" to record the outcome, or \"retry\" to permit another attempt.",
            ))
        }
    };
    if default_status.is_none() && (response.is_some() || http_status.is_some()) {
        let name = String::from_utf8_lossy(name);
        return Err(Error::argument(
            format!("verdict {name} takes neither response nor http_status"),
            "Omit both arguments. Only the verdicts completed and refused store a response.",
        ));
    }
    if new_provider_key && verdict != ReconcileVerdict::RetryWithNewKey {
        return Err(Error::argument(
            "new_provider_key is only allowed with verdict retry",
            "A finished request is not sent to the provider again.",
        ));
    }
    let reconciliation = Reconciliation {
        verdict,
        note: identity::required("note", checks::note(note)?)?,
        response,
        http_status: (http_status.or(default_status))
            .map(|status| arguments::http_status(Some(status)))
            .transpose()?,
        expected: expected_token.copied(),
        deadline: arguments::deadline_for(&checked.contract, None)?,
    };
    pack(
        call,
        &checked,
        &reconcile_attempt(&checked, &reconciliation)?,
    )
}

const TRANSIENT: &str = "Pass a final http_status, or use verdict retry to permit another attempt.";

/// The validated arguments of `reconcile_attempt`.
struct Reconciliation<'a> {
    verdict: ReconcileVerdict,
    note: Text<'a>,
    response: Option<Json<'a>>,
    /// `None` if the verdict stores no response.
    http_status: Option<i32>,
    /// The token or a history entry of the attempt that the operator examined, which prevents a verdict on a later one.
    expected: Option<FencingToken>,
    deadline: Deadline,
}

fn reconcile_attempt<'a>(
    checked: &CheckedRequest<'a>,
    reconciliation: &Reconciliation<'a>,
) -> Result<AttemptReport<'a>> {
    let now = || checked.store.now();
    let attempts = AttemptStore::of(checked, reconciliation.deadline)?;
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
    let report = attempts.decide(None, |found| {
        let token = found.details.token;
        let needs_history = token.is_none() || reconciliation.expected.or(token) != token;
        let transition = AttemptState::of(found).reconcile(
            reconciliation.verdict,
            reconciliation.expected,
            found.details.recovery_point.is_some(),
            &attempts.history_if(needs_history)?,
            now(),
        )?;
        let Transition::Becomes(next, event) = transition else {
            return replay_end(found, checked, result);
        };
        let mut change = Change::of(found, next).with_event(event, Some(reconciliation.note));
        if next.is_released() {
            let key = attempts.provider_key(found.details.provider_key, replaces_key)?;
            change.details.provider_key = Some(key);
            return Ok(Decision::Change(change, released(found)));
        }
        if let Some(token) = token {
            attempts.require_durable(token)?;
        }
        if let Some(response) = reconciliation.response {
            arguments::response(&checked.contract, response)?;
        }
        if let Some(status) = reconciliation.http_status {
            arguments::final_status(&checked.contract, status, TRANSIENT)?;
        }
        let outcome = performed(result, Some(found.record.created_at));
        Ok(Decision::Change(
            change.with_result(result::stored(checked, result)),
            outcome,
        ))
    })?;
    let report = report.ok_or(Error::WrongState {
        detail: "The key has no attempt.",
        hint: "Check scope, operation and request_key.",
    })?;
    if replaces_key {
        attempts.add_history(
            AttemptEvent::ProviderKeyReplaced,
            report.details.number,
            None,
            None,
        )?;
    }
    Ok(report)
}
