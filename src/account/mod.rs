//! Moving a balance once: `debit_once`, `debit_request`, `consume_once`.

use crate::balance::Direction;
use crate::error::{Error, Result};
use crate::identity::RecordTable;
use crate::once::visibility::missing;
use crate::once::ROUNDS;
use crate::store::Store;

pub mod consume;
pub mod debit;

fn positive(amount: Option<i64>) -> Result<i64> {
    amount
        .filter(|&amount| amount > 0)
        .ok_or(Error::KeyAndAmount)
}

/// Moves an amount and returns the new balance, or says why that was not possible.
fn move_balance(
    store: &Store<'_>,
    table: RecordTable,
    account_id: i64,
    amount: i64,
    direction: Direction,
) -> Result<i64> {
    for _ in 0..ROUNDS {
        if let Some(balance) = store.move_balance(account_id, amount, direction)? {
            return Ok(balance);
        }
        // The update and this look at the balance are two statements: between them the balance
        // may have risen, which deserves another try.
        match store.balance(account_id)? {
            None => return Err(missing(store, table, account_id)),
            Some(balance) if direction.apply(balance, amount)?.is_none() => {
                return Err(Error::InsufficientBalance)
            }
            Some(_) => {}
        }
    }
    Err(Error::BalanceUnchanged)
}
