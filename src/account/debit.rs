//! `debit_once` and `debit_request`: subtract an amount from an account's balance, at most once per request key.

use crate::account::{filter_positive, update_balance};
use crate::balance::Direction;
use crate::contract::Contract;
use crate::error::{Error, Result};
use crate::identity::{self, Identity, Operation, RecordTable};
use crate::limits::DEFAULT_KEY_BYTES;
use crate::once::outcome_row::to_datum;
use crate::once::{Effect, KeyedCall, OnceResult, arguments, once, permission};
use crate::pg::call::FunctionCall;
use crate::pg::jsonb;
use crate::pg::memory::Memory;
use crate::record::{
    DEBIT_STATUS, EffectOutput, IncomingRequest, Outcome, RecordResult, RecordState, ReportedState,
};
use crate::store::{Deadline, Store};
use crate::value::{Json, Text, Value};
use core::cell::Cell;
use pgrx::pg_sys::Datum;

sql_functions! {
    idempotency_debit_once_0_1(Bigint, Text, Bigint) = debit_once;
    idempotency_debit_request_0_1(Bigint, Text, Bigint) = debit_request;
}

/// Debits the account once per key, and returns `{"balance": n}`. The function `once` performs these steps:
///
/// 1. Reserve the key by inserting its record, unless it has one. The primary key lets only one transaction succeed.
/// 2. If another transaction was first, wait for it, and read its record with a new snapshot. A call that finds a
///    record returns the stored response, and changes nothing.
/// 3. Run the effect, which updates the balance.
/// 4. Store the response. Step 1 has stored a predicted response, which usually saves this write.
///
/// Fails with 22023 for an invalid argument, or a key that was used with another amount, was abandoned or has only a
/// tombstone. Fails with 23503 for a missing account, P0001 for an insufficient balance, 42501 without a grant, 55P03
/// if the wait times out, and 40001 if the transaction must be retried. A failed debit leaves its key free.
fn debit_once<'a>(
    call: &FunctionCall<'a>,
    account_id: Option<i64>,
    request_key: Option<Text<'a>>,
    amount: Option<i64>,
) -> Result<Datum> {
    let (debit, store) = open_debit(call, account_id, request_key, amount)?;
    let contract = permission::contract_of(call, &store, Operation::Debit)?;
    let outcome = debit_or_replay(call, &debit, &store, &contract)?;
    let response = outcome.output.response;
    Ok(call.value(response.map_or(Value::Null, Value::Json)))
}

/// Like [`debit_once`], but returns the whole outcome, which tells a replay from a first call.
fn debit_request<'a>(
    call: &FunctionCall<'a>,
    account_id: Option<i64>,
    request_key: Option<Text<'a>>,
    amount: Option<i64>,
) -> Result<Datum> {
    let (debit, store) = open_debit(call, account_id, request_key, amount)?;
    let contract = permission::contract_of(call, &store, Operation::Debit)?;
    let outcome = debit_or_replay(call, &debit, &store, &contract)?;
    Ok(to_datum(call, &outcome, &contract))
}

/// Validates the arguments, checks the caller's grants for the account, and opens the store.
fn open_debit<'a>(
    call: &FunctionCall<'a>,
    account_id: Option<i64>,
    request_key: Option<Text<'a>>,
    amount: Option<i64>,
) -> Result<(DebitArguments<'a>, Store<'a>)> {
    call.set_error_context(
        account_id.map_or(Value::Null, Value::Bigint),
        Value::Text(Operation::Debit.name()),
        request_key.map_or(Value::Null, Value::Text),
    );
    let debit = check_debit(account_id, request_key, amount)?;
    let store = permission::open_for_table(call, RecordTable::Debits, || {
        identity::scope_of_account(debit.account_id)
    })?;
    Ok((debit, store))
}

/// Debits the account once per key, or replays the stored outcome. A retry is compared by its amount.
fn debit_or_replay<'a>(
    call: &FunctionCall<'a>,
    debit: &DebitArguments<'a>,
    store: &Store<'a>,
    contract: &Contract,
) -> Result<Outcome<'a>> {
    let deadline = arguments::deadline_for(contract, None)?; // no timeout argument
    let keyed_call = debit.keyed_call(call.memory(), deadline);
    let effect = DebitEffect::new(debit.account_id, debit.amount);
    Ok(match once(store, &keyed_call, &effect)? {
        // Callers take any result for a success, so a refusal of `debit_batch` is raised.
        OnceResult::Replayed(outcome) if outcome.output.refusal.is_some() => {
            return Err(Error::RefusedDebit);
        }
        OnceResult::Replayed(outcome) => outcome,
        OnceResult::Performed {
            returned,
            created_at,
        } => Outcome {
            state: ReportedState::Stored(RecordState::Completed),
            replayed: false,
            output: EffectOutput {
                response: Some(returned),
                http_status: Some(DEBIT_STATUS),
                refusal: None,
            },
            created_at,
            completed_at: created_at, // A debit stores no separate completion time.
        },
    })
}

pub struct DebitArguments<'a> {
    pub account_id: i64,
    pub request_key: Text<'a>,
    pub amount: i64,
}

impl<'a> DebitArguments<'a> {
    pub fn keyed_call(&self, memory: Memory<'a>, deadline: Deadline) -> KeyedCall<'a> {
        KeyedCall {
            identity: Identity::Debit {
                account_id: self.account_id,
                request_key: self.request_key,
            },
            incoming: IncomingRequest::exact(jsonb::object(memory, "amount", self.amount)),
            account_id: Some(self.account_id),
            // The contract's size limits and storage settings do not apply to a debit's fixed request and response.
            contract: None,
            deadline,
        }
    }
}

pub fn check_debit(
    account_id: Option<i64>,
    request_key: Option<Text<'_>>,
    amount: Option<i64>,
) -> Result<DebitArguments<'_>> {
    let request_key = request_key
        .filter(|key| !key.bytes().is_empty())
        .ok_or(Error::KeyAndAmount)?;
    Ok(DebitArguments {
        amount: filter_positive(amount).ok_or(Error::KeyAndAmount)?,
        request_key: identity::check_length("request_key", request_key, DEFAULT_KEY_BYTES)?,
        account_id: identity::require("account_id", account_id)?,
    })
}

/// The effect of `debit:v1`, which subtracts the amount from the account's balance.
pub struct DebitEffect<'a> {
    pub account_id: i64,
    pub amount: i64,
    /// Caches the last balance and the response built for it. The actual balance nearly always equals the predicted
    /// balance, so the response is usually built only once.
    cached_response: Cell<Option<(i64, Json<'a>)>>,
}

impl<'a> DebitEffect<'a> {
    pub fn new(account_id: i64, amount: i64) -> Self {
        DebitEffect {
            account_id,
            amount,
            cached_response: Cell::new(None),
        }
    }

    /// Returns `{"balance": n}`, reusing the last response if its balance is the same.
    fn response(&self, store: &Store<'a>, balance: i64) -> Json<'a> {
        match self.cached_response.get() {
            Some((cached_balance, response)) if cached_balance == balance => response,
            _ => {
                let response = jsonb::object(store.memory(), "balance", balance);
                self.cached_response.set(Some((balance, response)));
                response
            }
        }
    }
}

/// The result to store. A debit's row has no column for the HTTP status or the completion time.
pub fn completed_result(response: Json<'_>) -> RecordResult<'_> {
    RecordResult {
        state: RecordState::Completed,
        output: EffectOutput {
            response: Some(response),
            ..EffectOutput::default()
        },
        completed_at: None,
    }
}

impl<'a> Effect<'a> for DebitEffect<'a> {
    type Returned = Json<'a>;

    fn predict(&self, store: &Store<'a>) -> Result<Option<RecordResult<'a>>> {
        let balance = store.predict_balance(self.account_id, self.amount, Direction::Debit)?;
        Ok(balance.map(|balance| completed_result(self.response(store, balance))))
    }

    fn perform(&self, store: &Store<'a>) -> Result<(Option<RecordResult<'a>>, Json<'a>)> {
        let (account_id, amount) = (self.account_id, self.amount);
        let direction = Direction::Debit;
        let balance = update_balance(store, RecordTable::Debits, account_id, amount, direction)?;
        let response = self.response(store, balance);
        Ok((Some(completed_result(response)), response))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::value::tests::text;

    #[test]
    fn an_invalid_key_or_amount_is_reported_before_a_null_account() {
        let key = Some(text("k"));
        let empty = Some(text(""));
        for (key, amount) in [
            (None, Some(1)),
            (empty, Some(1)),
            (key, None),
            (key, Some(0)),
            (key, Some(-1)),
            (key, Some(i64::MIN)),
        ] {
            assert_eq!(
                check_debit(None, key, amount).err(),
                Some(Error::KeyAndAmount)
            );
        }
        assert!(check_debit(None, key, Some(1)).is_err());
        assert!(check_debit(Some(1), key, Some(i64::MAX)).is_ok());
    }
}
