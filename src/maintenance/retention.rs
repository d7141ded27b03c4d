//! Purges records whose retention has expired, and erases stored requests on demand (`forget_scope`, `forget_request`).
//! A round is one pass over all record tables. A purge covers all scopes, so it passes `None` to `open_to_operate`.

use crate::error::{Error, Result};
use crate::grant::Access;
use crate::identity::{self, Operation};
use crate::limits::MAX_KEY_BYTES;
use crate::once::permission;
use crate::pg::call::FunctionCall;
use crate::pg::{errors, throttle, transaction};
use crate::store::Store;
use crate::value::{Text, Value};
use pgrx::pg_sys::Datum;

sql_functions! {
    idempotency_purge_0_1(Int, Bigint, Interval) = purge_idempotency;
    idempotency_purge_batch_0_1(Int) = purge_idempotency_batch;
    idempotency_purge_step_0_9(Int, Bigint) = idempotency_purge_step;
    idempotency_reset_purge_summaries_0_3() = reset_purge_summaries;
    idempotency_offer_processor_0_1() = idempotency_offer_processor;
    idempotency_forget_scope_0_1(Text) = forget_scope;
    idempotency_forget_request_0_1(Text, Text, Text) = forget_request;
}

/// The time between two progress notices of a purge, in microseconds.
const PROGRESS_INTERVAL: i64 = 10_000_000;

/// Purges expired records, with one transaction per batch. Stops after `max_rows` rows or `time_limit` microseconds.
///
/// Run SQL here only through the store, which purges as the table owner. The owner could redefine an object between
/// transactions, so a statement that resolved its name as the caller would run the owner's code with the caller's
/// privileges.
fn purge_idempotency(
    call: &FunctionCall<'_>,
    batch_size: Option<i32>,
    max_rows: Option<i64>,
    time_limit: Option<i128>,
) -> Result<Datum> {
    let batch_size = require_positive("batch_size", batch_size)?;
    if max_rows.is_some_and(|rows| rows < 1) || time_limit.is_some_and(|limit| limit <= 0) {
        return Err(Error::PurgeLimit);
    }
    open_to_operate(call, None)?; // Only checks the caller's grants.
    if !call.may_commit() {
        return Err(Error::InTransaction);
    }
    let started_at = transaction::clock();
    let is_out_of_time =
        || time_limit.is_some_and(|limit| i128::from(transaction::clock() - started_at) >= limit);
    // `begin_purge` also merges the rows of `idempotency_late_transaction`. Give it a separate transaction, so that a
    // failing batch does not undo that work.
    transaction::commit_purge_step();
    let round = call.in_temporary_context(|call| open_to_operate(call, None)?.begin_purge())?;
    let (mut purged, mut last_notice_at) = (0, started_at);
    let notice_suffix = loop {
        let remaining = max_rows.map_or(i64::MAX, |limit| limit - purged);
        let batch_rows = i32::try_from(remaining).unwrap_or(i32::MAX).min(batch_size);
        transaction::commit_purge_step();
        let Some(batch_purged) = call
            .in_temporary_context(|call| open_to_operate(call, None)?.purge(batch_rows, round))?
        else {
            break ""; // Each table is finished, or is locked by another purge.
        };
        purged += batch_purged;
        if max_rows.is_some_and(|limit| purged >= limit) || is_out_of_time() {
            break ", more may be left";
        }
        if transaction::clock() - last_notice_at >= PROGRESS_INTERVAL {
            errors::notice(&format!("{purged} records purged so far"));
            last_notice_at = transaction::clock();
        }
    };
    // Commit the last batch here, so that a later error in the caller cannot roll it back.
    transaction::commit();
    errors::notice(&format!("{purged} records purged{notice_suffix}"));
    Ok(call.void())
}

/// Yields the CPU to other sessions. Returns true, so that a purge statement can call it for each record in `WHERE`.
fn idempotency_offer_processor(call: &FunctionCall<'_>) -> Result<Datum> {
    throttle::yield_cpu();
    Ok(call.value(Value::Bool(true)))
}

/// Purges at most `max_rows` expired records in the caller's transaction, and returns their number.
fn purge_idempotency_batch(call: &FunctionCall<'_>, max_rows: Option<i32>) -> Result<Datum> {
    let max_rows = require_positive("max_rows", max_rows)?;
    let round = call.in_temporary_context(|call| open_to_operate(call, None)?.begin_purge())?;
    let mut remaining = max_rows;
    while remaining > 0 {
        let Some(purged) =
            call.in_temporary_context(|call| open_to_operate(call, None)?.purge(remaining, round))?
        else {
            break; // Each table is finished, or is locked by another purge.
        };
        remaining = remaining.saturating_sub(i32::try_from(purged).unwrap_or(i32::MAX));
    }
    Ok(call.value(Value::Bigint(i64::from(max_rows - remaining))))
}

/// Purges one batch. `round` identifies a pass over the tables, and NULL begins a new pass. Returns the number of
/// records purged, and the `round` to pass to the next step, or NULL if the pass has ended.
fn idempotency_purge_step(
    call: &FunctionCall<'_>,
    max_rows: Option<i32>,
    round: Option<i64>,
) -> Result<Datum> {
    let max_rows = require_positive("max_rows", max_rows)?;
    let round = match round {
        Some(round) => round,
        None => open_to_operate(call, None)?.begin_purge()?,
    };
    let row = match open_to_operate(call, None)?.purge(max_rows, round)? {
        Some(purged) => [Value::Bigint(purged), Value::Bigint(round)],
        None => [Value::Bigint(0), Value::Null],
    };
    Ok(call.row(&row))
}

/// Makes the next round read every block, by invalidating the summaries that let it skip blocks with nothing to purge.
fn reset_purge_summaries(call: &FunctionCall<'_>) -> Result<Datum> {
    open_to_operate(call, None)?.reset_purge_summaries()?;
    Ok(call.void())
}

/// Erases the stored requests and responses of a scope, and returns the number of records affected.
fn forget_scope<'a>(call: &FunctionCall<'a>, scope: Option<Text<'a>>) -> Result<Datum> {
    let target = open_erasure(call, scope)?;
    transaction::prevent_if_read_only(c"UPDATE");
    let erased = target.store.erase(target.scope, target.account_id, None)?; // `None`: every key
    Ok(call.value(Value::Bigint(erased)))
}

/// Erases one stored request and its response, and returns whether the key had a record to erase.
fn forget_request<'a>(
    call: &FunctionCall<'a>,
    scope: Option<Text<'a>>,
    operation: Option<Text<'a>>,
    request_key: Option<Text<'a>>,
) -> Result<Datum> {
    let target = open_erasure(call, scope)?;
    let request = target.check_request(operation, request_key)?;
    transaction::prevent_if_read_only(c"UPDATE");
    let erased = target
        .store
        .erase(target.scope, target.account_id, Some(request))?;
    Ok(call.value(Value::Bool(erased > 0)))
}

/// Opens the store. Fails with 42501 unless the caller has `operate` access to `scope`, or to all scopes if `None`.
fn open_to_operate<'a>(call: &FunctionCall<'a>, scope: Option<Text<'a>>) -> Result<Store<'a>> {
    // `None` is checked as the empty string. No real scope is empty, so only a grant for every scope matches it.
    let scope = || scope.map_or_else(Vec::new, |scope| scope.bytes().to_vec());
    permission::open(call, Access::Operate, scope)
}

fn require_positive(what: &str, rows: Option<i32>) -> Result<i32> {
    let rows = identity::require(what, rows)?;
    if rows < 1 {
        return Err(Error::purge_batch_size(what));
    }
    Ok(rows)
}

/// The target of a `forget_scope` or `forget_request` call: the validated scope and the open store.
struct Erasure<'a> {
    store: Store<'a>,
    scope: Text<'a>,
    /// The scope parsed as an account ID, or `None` if it is not one.
    account_id: Option<i64>,
}

fn open_erasure<'a>(call: &FunctionCall<'a>, scope: Option<Text<'a>>) -> Result<Erasure<'a>> {
    // Accept a scope that consists only of whitespace, because version 0.1.0 stored credits under such subscribers.
    let scope = identity::check_name("scope", scope)?;
    Ok(Erasure {
        store: open_to_operate(call, Some(scope))?,
        scope,
        account_id: identity::account_of_scope(scope).ok(),
    })
}

impl Erasure<'_> {
    /// Returns the validated operation and key. A debit's scope must be an account ID, and a credit's key a UUID.
    fn check_request<'a>(
        &self,
        operation: Option<Text<'a>>,
        request_key: Option<Text<'a>>,
    ) -> Result<(Text<'a>, Text<'a>)> {
        let operation = Operation::parse(operation)?;
        let request_key = identity::check_request_key(request_key, MAX_KEY_BYTES)?;
        match operation {
            Operation::Debit => identity::account_of_scope(self.scope).map(drop)?,
            Operation::Credit => identity::parse_credit_key(request_key).map(drop)?,
            Operation::Message | Operation::Named(_) => {}
        }
        Ok((operation.name(), request_key))
    }
}
