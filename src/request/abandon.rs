//! `abandon_request`: returns the finished record of a key, or marks the key as abandoned so that a late request with
//! it is rejected.

use crate::attempt::abandon;
use crate::error::{Error, Result};
use crate::identity::{Identity, Operation};
use crate::once::arguments::{self, CheckedRequest};
use crate::once::outcome_row::to_datum;
use crate::once::replay::Durability;
use crate::once::result::performed_outcome;
use crate::once::{KeyedCall, Reservation, unfinished};
use crate::pg::call::FunctionCall;
use crate::pg::{citus, transaction};
use crate::record::{IncomingRequest, Outcome, RecordResult, RecordState};
use crate::request::find::is_record_visible;
use crate::store::{Deadline, Wait};
use crate::value::Text;
use pgrx::pg_sys::Datum;

sql_functions! {
    idempotency_abandon_request_0_1(Text, Text, Text, Interval) = abandon_request;
}

fn abandon_request<'a>(
    call: &FunctionCall<'a>,
    scope: Option<Text<'a>>,
    operation: Option<Text<'a>>,
    request_key: Option<Text<'a>>,
    wait_timeout: Option<i128>,
) -> Result<Datum> {
    let checked = arguments::open_request(call, scope, operation, request_key)?;
    let deadline = arguments::deadline_for(&checked.contract, wait_timeout)?;
    let outcome = abandon_durably(&checked, deadline)?;
    Ok(to_datum(call, &outcome, &checked.contract))
}

/// Runs [`abandon_or_find`], and forces a synchronous commit if this transaction may have written the record.
fn abandon_durably<'a>(checked: &CheckedRequest<'a>, deadline: Deadline) -> Result<Outcome<'a>> {
    let outcome = abandon_or_find(checked, deadline)?;
    // The client relies on the result, so the record must survive a crash. A record that another transaction wrote is
    // already durable at this point; a record that this transaction wrote needs a synchronous commit.
    if transaction::has_id() {
        transaction::force_synchronous_commit();
    } else {
        // This transaction has no local ID, but it may have written the record on another Citus node, because a remote
        // write does not assign one.
        citus::force_synchronous_commit();
    }
    Ok(outcome)
}

/// Stores an unused key as abandoned. If the key has an unfinished attempt, tries to abandon that, and if it has a
/// finished record, returns its outcome. Fails with 55000 if this transaction holds the key.
fn abandon_or_find<'a>(checked: &CheckedRequest<'a>, deadline: Deadline) -> Result<Outcome<'a>> {
    let store = &checked.store;
    let call = KeyedCall::new(checked, IncomingRequest::Nothing, deadline)?;
    if unfinished::held_as(call.identity).is_some() {
        return Err(Error::HeldByCaller);
    }
    if checked.operation == Operation::Credit {
        return abandon_credit(checked, &call);
    }
    const ABANDONED: RecordResult<'static> = RecordResult {
        state: RecordState::Abandoned,
        ..RecordResult::PENDING
    };
    // `idempotency_record` needs two steps: an insert acquires the key, and an update then stores the state and
    // `completed_at`. The other tables have no `completed_at` column, so their row is inserted as abandoned.
    let is_single_step = !matches!(call.identity, Identity::Request { .. });
    let initial_result = || Ok(is_single_step.then_some(ABANDONED));
    // The last argument is `None` because this call updates no account.
    match crate::once::reserve(store, &call, initial_result, None)? {
        Reservation::Acquired { created_at, .. } => {
            let abandoned = RecordResult {
                completed_at: Some(store.now()),
                ..ABANDONED
            };
            if !is_single_step {
                store.finish(call.identity, &abandoned)?;
            }
            Ok(performed_outcome(abandoned, Some(created_at)))
        }
        Reservation::Found(record) if record.is_unfinished() && record.attempt.is_some() => {
            // Close the store to release its index locks. `abandon::abandon` locks the table again, and the lock order
            // requires a table to be locked before its indexes.
            store.close();
            abandon::abandon(checked, deadline)
        }
        Reservation::Found(record) => call
            .evaluate(store, &record, Durability::Synchronous)?
            .into_result(),
    }
}

/// Handles `abandon_request` for a credit: waits for any `consume_once` in progress, and returns the outcome of the
/// credit's record. Fails with 22023 if there is no record. A credit cannot be marked as abandoned, because a row of
/// `processed_message` needs an account ID, which only `consume_once` provides.
fn abandon_credit<'a>(checked: &CheckedRequest<'a>, call: &KeyedCall<'a>) -> Result<Outcome<'a>> {
    let store = &checked.store;
    let mut found = store.find(call.identity)?;
    if found.is_none() {
        // Fail in a read-only transaction instead of waiting: a standby cannot wait for a transaction on the primary.
        store.prevent_if_read_only();
        if store.wait_for_holder(call.identity, call.deadline)? == Wait::TimedOut {
            return Err(Error::InProgress);
        }
        found = store.find(call.identity)?;
    }
    match found {
        Some(record) if is_record_visible(checked, &record)? => call
            .evaluate(store, &record, Durability::Synchronous)?
            .into_result(),
        _ => Err(Error::AbandonedCredit),
    }
}
