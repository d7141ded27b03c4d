//! `abandon_request`: returns the finished record, or abandons the key so that a late call with it is refused.

use crate::attempt::abandon;
use crate::error::{Error, Result};
use crate::identity::{Identity, Operation};
use crate::once::arguments::{self, CheckedRequest};
use crate::once::outcome_row::pack;
use crate::once::replay::Durability;
use crate::once::result::performed;
use crate::once::{unfinished, KeyedCall, Reservation};
use crate::pg::call::FunctionCall;
use crate::pg::{citus, transaction};
use crate::record::{IncomingRequest, Outcome, RecordResult, RecordState};
use crate::request::find::is_visible;
use crate::store::Deadline;
use crate::value::Text;
use pgrx::pg_sys::Datum;

sql_functions! {
    idempotency_abandon_request_0_1(Text, Text, Text, Interval) = abandon;
}

fn abandon<'a>(
    call: &FunctionCall<'a>,
    scope: Option<Text<'a>>,
    operation: Option<Text<'a>>,
    request_key: Option<Text<'a>>,
    wait_timeout: Option<i128>,
) -> Result<Datum> {
    let checked = arguments::request(call, scope, operation, request_key)?;
    let deadline = arguments::deadline_for(&checked.contract, wait_timeout)?;
    let outcome = abandon_request(&checked, deadline)?;
    Ok(pack(call, &outcome, &checked.contract))
}

fn abandon_request<'a>(checked: &CheckedRequest<'a>, deadline: Deadline) -> Result<Outcome<'a>> {
    let outcome = abandon_or_find(checked, deadline)?;
    // The client acts on the result, so it must survive a crash. Another transaction's record is durable by now; one
    // that this transaction has written becomes so at commit.
    if transaction::has_id() {
        transaction::force_synchronous_commit();
    } else {
        // A write on another Citus node assigns no local transaction ID.
        citus::force_synchronous_commit();
    }
    Ok(outcome)
}

fn abandon_or_find<'a>(checked: &CheckedRequest<'a>, deadline: Deadline) -> Result<Outcome<'a>> {
    let store = &checked.store;
    let call = KeyedCall::of(checked, IncomingRequest::Nothing, deadline)?;
    if unfinished::is_busy() && unfinished::is_open(&call.identity.to_owned()).is_some() {
        return Err(Error::WrongState {
            detail: "This transaction holds the key.",
            hint: "Roll the transaction back instead.",
        });
    }
    if checked.operation == Operation::Consume {
        return abandon_message(checked, &call);
    }
    const ABANDONED: RecordResult<'static> = RecordResult {
        state: RecordState::Abandoned,
        ..RecordResult::PENDING
    };
    // Only `idempotency_record` has `completed_at`, which is known after the key was won.
    let at_once = !matches!(call.identity, Identity::Request { .. });
    match crate::once::reserve(store, &call, || Ok(at_once.then_some(ABANDONED)), None)? {
        Reservation::Acquired { created_at, .. } => {
            let abandoned = RecordResult {
                completed_at: Some(store.now()),
                ..ABANDONED
            };
            if !at_once {
                store.finish(call.identity, &abandoned)?;
            }
            Ok(performed(abandoned, Some(created_at)))
        }
        Reservation::Found(record) if record.is_open() && record.attempt.is_some() => {
            // It locks the table again, which must come before the locks on its indexes.
            store.close();
            abandon::abandon(checked, deadline)
        }
        Reservation::Found(record) => call
            .evaluate(store, &record, Durability::Synchronous)?
            .settle(),
    }
}

/// Returns the record of a message, after waiting for a delivery in progress. A message without one cannot be
/// abandoned: a record needs an account, which only the delivery names.
fn abandon_message<'a>(checked: &CheckedRequest<'a>, call: &KeyedCall<'a>) -> Result<Outcome<'a>> {
    let store = &checked.store;
    let mut found = store.find(call.identity)?;
    if found.is_none() {
        // A read-only transaction does not wait either: on a standby there is no transaction to wait for.
        store.prevent_if_read_only();
        if !store.wait_for_holder(call.identity, call.deadline)? {
            return Err(Error::InProgress);
        }
        found = store.find(call.identity)?;
    }
    match found {
        Some(record) if is_visible(checked, &record)? => call.evaluate(store, &record, Durability::Synchronous)?.settle(),
        _ => Err(Error::argument(
            "a message of consume:v1 cannot be abandoned",
            "Stop the delivery at the broker, or use find_request() to check whether the message was applied.",
        )),
    }
}
