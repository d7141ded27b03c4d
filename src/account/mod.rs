//! The functions that change an account's balance at most once: `debit_once`, `debit_request`, `debit_batch` and
//! `consume_once`.

use crate::balance::Direction;
use crate::error::{Error, Result};
use crate::identity::RecordTable;
use crate::once::MAX_TRIES;
use crate::store::Store;

pub mod batch;
pub mod credit;
pub mod debit;

fn filter_positive(amount: Option<i64>) -> Option<i64> {
    amount.filter(|&amount| amount > 0)
}

/// Debits or credits an account, and returns the new balance. Fails if the account is missing or hidden by row
/// security, the balance is insufficient or overflows, or a trigger, rule or policy suppresses the update. `table` is
/// used only in the error for a missing account.
fn update_balance(
    store: &Store<'_>,
    table: RecordTable,
    account_id: i64,
    amount: i64,
    direction: Direction,
) -> Result<i64> {
    for _ in 0..MAX_TRIES {
        if let Some(balance) = store.update_balance(account_id, amount, direction)? {
            return Ok(balance);
        }
        // No row was updated, so read the balance to find out why. If it suffices, a concurrent credit may have just
        // raised it, so try again. A trigger, rule or policy that suppresses the update makes every try fail.
        match store.balance(account_id)? {
            None => return Err(store.account_not_found(table, account_id)),
            Some(balance) if direction.apply(balance, amount)?.is_none() => {
                return Err(Error::InsufficientBalance);
            }
            Some(_) => {}
        }
    }
    Err(Error::BalanceUnchanged)
}
