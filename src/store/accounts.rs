//! Chooses the access path for reading and changing a balance.

use crate::balance::Direction;
use crate::error::Result;
use crate::identity::RecordTable;
use crate::pg::locks;
use crate::store::heap::Direct;
use crate::store::Store;

impl Store<'_> {
    /// Predicts the balance after a debit or credit from the visible row, without waiting for concurrent updates.
    /// Returns `None` if no prediction is possible, as for a missing account or an insufficient balance.
    pub fn predict(
        &self,
        account_id: i64,
        amount: i64,
        direction: Direction,
    ) -> Result<Option<i64>> {
        let Some(table) = self.table else {
            return Ok(None);
        };
        // Lock order: the record table, then `account`.
        let balance = match self.heap.lock_for_writing(table) {
            Direct::Done(()) => match self.heap.balance(account_id) {
                Direct::Done(balance) => balance,
                // `account` has changed during this call.
                Direct::Declined => None,
            },
            Direct::Declined => self.balance_for_prediction(table, account_id)?,
        };
        balance.map_or(Ok(None), |balance| direction.apply(balance, amount))
    }

    /// Reads the balance for [`Store::predict`] when the call uses SQL. Returns `None` if the record table or `account`
    /// was altered, because an added trigger, constraint or index would see the predicted response, which can be wrong.
    /// The read itself can use direct access, because the final response comes from the balance that the UPDATE
    /// returns.
    fn balance_for_prediction(&self, table: RecordTable, account_id: i64) -> Result<Option<i64>> {
        let installation = self.installation();
        let account = installation.account()?.oid;
        // Lock order: the record table, then `account`.
        locks::lock_for_writing(installation.record_table(table)?.oid);
        locks::lock_for_reading(account);
        if !installation.is_current() || !self.heap.are_as_installed(table)? {
            return Ok(None);
        }
        match self.heap.peek_balance(account_id)? {
            Direct::Done(balance) => Ok(balance),
            Direct::Declined => self.balance_by_sql(account_id),
        }
    }

    /// The account's balance, if the account exists and the caller may see it.
    pub fn balance(&self, account_id: i64) -> Result<Option<i64>> {
        match self.heap.balance(account_id) {
            Direct::Done(balance) => Ok(balance),
            Direct::Declined => self.balance_by_sql(account_id),
        }
    }

    /// Debits or credits an account, waiting for its row lock. Returns the new balance, or `None` if no row was
    /// updated.
    pub fn update_balance(
        &self,
        account_id: i64,
        amount: i64,
        direction: Direction,
    ) -> Result<Option<i64>> {
        match self.heap.update_balance(account_id, amount, direction)? {
            Direct::Done(balance) => Ok(balance),
            Direct::Declined => self.update_balance_by_sql(account_id, amount, direction),
        }
    }

    /// Whether row security on `account` applies to the caller.
    pub fn row_security_applies(&self) -> bool {
        // Direct access to `account` is possible only if the table has no row security.
        !self.heap.has_account() && self.has_row_security()
    }
}
