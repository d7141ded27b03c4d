//! `consume_once`: adds an amount to an account's balance, at most once per subscriber and message ID.

use crate::account::{filter_positive, update_balance};
use crate::balance::Direction;
use crate::error::{Error, Result};
use crate::identity::{self, Identity, Operation, RecordTable};
use crate::once::{Effect, KeyedCall, OnceResult, arguments, once, permission};
use crate::pg::call::FunctionCall;
use crate::record::{IncomingRequest, RecordResult};
use crate::store::Store;
use crate::value::{Json, Text, Value};
use pgrx::pg_sys::Datum;

sql_functions! {
    idempotency_consume_once_0_1(Text, Uuid, Bigint, Bigint, Jsonb) = consume_once;
}

/// Credits the account once. Returns the new balance, or NULL for a redelivery. `once` performs these steps:
///
/// 1. Reserve the message ID by inserting its record, unless it has one.
/// 2. If another transaction was first, wait for it, and read its record with a new snapshot. A call that finds a
///    record is a redelivery, and changes nothing.
/// 3. Run the effect, which updates the balance. The record stores no response, so it is never written again.
///
/// Fails like `debit_once`, but with 22003 if the balance would overflow, in place of P0001. An ID that was used with
/// another account, amount or `message` raises 22023.
fn consume_once<'a>(
    call: &FunctionCall<'a>,
    subscriber: Option<Text<'a>>,
    message_id: Option<&'a [u8; 16]>,
    account_id: Option<i64>,
    amount: Option<i64>,
    message: Option<Json<'a>>,
) -> Result<Datum> {
    call.set_error_context(
        subscriber.map_or(Value::Null, Value::Text),
        Value::Text(Operation::Credit.name()),
        message_id.map_or(Value::Null, Value::Uuid),
    );
    let checked = check_credit(subscriber, message_id, account_id, amount)?;
    let (account_id, amount) = (checked.account_id, checked.amount);
    let store = permission::open_for_table(call, RecordTable::Credits, || {
        identity::scope_of_account(account_id)
    })?;
    let contract = permission::contract_of(call, &store, Operation::Credit)?;
    let credit = KeyedCall {
        identity: Identity::Credit {
            subscriber: checked.subscriber,
            message_id: checked.message_id,
        },
        incoming: IncomingRequest::Credit {
            account_id,
            amount,
            message,
        },
        account_id: Some(account_id),
        // The contract's size limits and storage settings do not apply to a credit.
        contract: None,
        deadline: arguments::deadline_for(&contract, None)?, // no timeout argument
    };
    let result = once(&store, &credit, &CreditEffect { account_id, amount })?;
    Ok(call.value(match result {
        OnceResult::Performed { returned, .. } => Value::Bigint(returned),
        OnceResult::Replayed(_) => Value::Null,
    }))
}

pub struct CreditArguments<'a> {
    pub subscriber: Text<'a>,
    pub message_id: &'a [u8; 16],
    pub account_id: i64,
    pub amount: i64,
}

pub fn check_credit<'a>(
    subscriber: Option<Text<'a>>,
    message_id: Option<&'a [u8; 16]>,
    account_id: Option<i64>,
    amount: Option<i64>,
) -> Result<CreditArguments<'a>> {
    Ok(CreditArguments {
        // `check_first_call` rejects a blank subscriber later, and only if the credit has no record. Version 0.1.0
        // accepted blank subscribers, and redeliveries of their credits must still be recognized.
        subscriber: identity::check_name("subscriber", subscriber)?,
        message_id: identity::require("message_id", message_id)?,
        account_id: identity::require("account_id", account_id)?,
        amount: filter_positive(amount).ok_or(Error::CreditAmount)?,
    })
}

/// The effect of `consume:v1`, which credits the account. The new balance is returned but not stored in the record.
pub struct CreditEffect {
    pub account_id: i64,
    pub amount: i64,
}

impl<'a> Effect<'a> for CreditEffect {
    type Returned = i64;

    /// A credit stores no response, so its result is known in advance.
    fn predict(&self, _: &Store<'a>) -> Result<Option<RecordResult<'a>>> {
        Ok(Some(RecordResult::COMPLETED))
    }

    fn perform(&self, store: &Store<'a>) -> Result<(Option<RecordResult<'a>>, i64)> {
        let (account_id, amount) = (self.account_id, self.amount);
        let direction = Direction::Credit;
        let balance = update_balance(store, RecordTable::Credits, account_id, amount, direction)?;
        Ok((Some(RecordResult::COMPLETED), balance))
    }
}
