//! `find_attempt`: reads an attempt without waiting for other transactions.

use crate::attempt::change::AttemptStore;
use crate::attempt::checks;
use crate::attempt::report::{AttemptReport, columns};
use crate::error::{Error, Result};
use crate::grant::Access;
use crate::once::arguments::CheckedRequest;
use crate::once::{permission, result};
use crate::pg::call::FunctionCall;
use crate::record::{EffectOutput, StoredRequest};
use crate::store::Deadline;
use crate::value::Text;
use pgrx::pg_sys::Datum;

sql_functions! {
    idempotency_find_attempt_0_1(Text, Text, Text) = find_attempt;
}

fn find_attempt<'a>(
    call: &FunctionCall<'a>,
    scope: Option<Text<'a>>,
    operation: Option<Text<'a>>,
    request_key: Option<Text<'a>>,
) -> Result<Datum> {
    let (checked, access) = open_with_any_access(call, scope, operation, request_key)?;
    let identity = checked.identity()?;
    let may_see_request = permission::has_access(call, Access::Support, scope)?;
    let report = find_and_redact(&checked, access, may_see_request)?;
    let row = report.map(|report| columns(call, identity, &report, &checked.contract));
    Ok(call.rows(row.as_deref()))
}

/// Validates the arguments, and also returns the first of the access levels `use`, `operate`, `support` and `read` that
/// the caller has for the scope.
fn open_with_any_access<'a>(
    call: &FunctionCall<'a>,
    scope: Option<Text<'a>>,
    operation: Option<Text<'a>>,
    request_key: Option<Text<'a>>,
) -> Result<(CheckedRequest<'a>, Access)> {
    for access in [Access::Use, Access::Operate, Access::Support] {
        match checks::open_attempt(call, access, scope, operation, request_key) {
            Err(Error::Scope) => {}
            result => return Ok((result?, access)),
        }
    }
    let checked = checks::open_attempt(call, Access::Read, scope, operation, request_key)?;
    Ok((checked, Access::Read))
}

/// Reads an attempt, or returns `None` if the key has no record. Only `use` and `operate` access see the token, and
/// `read` access sees no response, refusal, recovery data or provider key. The request is shown only if
/// `may_see_request`, which needs `support` access; a caller with `use` access may or may not have that too.
fn find_and_redact<'a>(
    checked: &CheckedRequest<'a>,
    access: Access,
    may_see_request: bool,
) -> Result<Option<AttemptReport<'a>>> {
    let attempts = AttemptStore::new(checked, Deadline::NEVER)?; // unused: nothing here waits
    let Some(found) = attempts.store.find_attempt(attempts.identity)? else {
        checked.check_key_length()?; // The contract's limit applies only to a key without a record.
        return Ok(None);
    };
    let now = checked.store.now();
    let outcome = result::lookup_outcome(attempts.identity, &found.record, now);
    let mut report = AttemptReport::for_observer(outcome, &found, now);
    report.details = found.details;
    if let StoredRequest::Body { request, .. } = found.record.request {
        report.request = request.filter(|_| may_see_request);
    }
    if matches!(access, Access::Support | Access::Read) {
        report.details.token = None;
    }
    if access == Access::Read {
        report.details.recovery_data = None;
        report.details.provider_key = None;
        report.outcome.output = EffectOutput {
            http_status: outcome.output.http_status,
            ..EffectOutput::default()
        };
    }
    Ok(Some(report))
}
