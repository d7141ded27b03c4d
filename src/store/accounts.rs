//! Chooses the access path for reading and changing a balance.

use crate::balance::Direction;
use crate::error::{Error, Result};
use crate::identity::RecordTable;
use crate::pg::errors::ErrorReport;
use crate::pg::{locks, transaction};
use crate::store::heap::Direct;
use crate::store::statements::Action;
use crate::store::{Store, layout};

impl Store<'_> {
    /// Predicts the balance after a debit or credit from the visible row, without waiting for concurrent updates, so
    /// that the record can be inserted with its response. Returns `None` if the account is missing, its balance is
    /// insufficient, a table was altered, or [`Store::for_table`] has not chosen a record table.
    pub fn predict_balance(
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
                // `account` was altered during this call, so make no prediction.
                Direct::NeedsSql => None,
            },
            Direct::NeedsSql => self.balance_for_prediction(table, account_id)?,
        };
        balance.map_or(Ok(None), |balance| direction.apply(balance, amount))
    }

    /// Reads the balance for [`Store::predict_balance`] if the call uses SQL or runs above READ COMMITTED. Returns
    /// `None` if the account is missing. Also returns `None` if `table` or `account` was altered, because an added
    /// trigger, constraint or index would see the predicted response, which can be wrong. Even a call that uses SQL may
    /// bypass it for this read, because the UPDATE later determines the actual balance.
    fn balance_for_prediction(&self, table: RecordTable, account_id: i64) -> Result<Option<i64>> {
        let installation = self.installation();
        let account = installation.account()?.oid;
        // Lock order: the record table, then `account`.
        locks::lock_for_writing(installation.record_table(table)?.oid);
        locks::lock_for_reading(account);
        if !installation.is_current() || !self.heap.has_original_definitions(table)? {
            return Ok(None);
        }
        match self.heap.peek_balance(account_id)? {
            Direct::Done(balance) => Ok(balance),
            Direct::NeedsSql => self.select_balance(Action::Balance, account_id),
        }
    }

    /// The account's balance, if the account exists and the caller may see it.
    pub fn balance(&self, account_id: i64) -> Result<Option<i64>> {
        match self.heap.balance(account_id) {
            Direct::Done(balance) => Ok(balance),
            Direct::NeedsSql => self.select_balance(Action::Balance, account_id),
        }
    }

    /// Debits or credits an account, waiting for its row lock. Returns the new balance, or `None` if no row was
    /// updated, as for a missing account or an insufficient balance.
    pub fn update_balance(
        &self,
        account_id: i64,
        amount: i64,
        direction: Direction,
    ) -> Result<Option<i64>> {
        match self.heap.update_balance(account_id, amount, direction)? {
            Direct::Done(balance) => Ok(balance),
            Direct::NeedsSql => self.update_balance_by_sql(account_id, amount, direction),
        }
    }

    /// Does what the foreign key's trigger does for a new record in `table`: locks the account `FOR KEY SHARE`, or
    /// fails with 23503 if it does not exist.
    pub(super) fn check_foreign_key(&self, table: RecordTable, account_id: i64) -> Result<()> {
        let exists = match self.heap.lock_account_key(account_id)? {
            Direct::Done(exists) => exists,
            Direct::NeedsSql => self
                .select_balance(Action::LockAccountKey, account_id)?
                .is_some(),
        };
        if !exists {
            return Err(self.account_not_found(table, account_id));
        }
        Ok(())
    }

    /// Builds the error for an account that does not exist or that row security hides, as a foreign key violation.
    pub fn account_not_found(&self, table: RecordTable, account_id: i64) -> Error {
        let layout = layout::lookup(table);
        let (table, constraint) = (layout.name, layout.foreign_key.unwrap_or_default());
        let message = format!(
            "insert or update on table \"{table}\" violates foreign key constraint \"{constraint}\""
        );
        let detail =
            format!("Key (account_id)=({account_id}) is not present in table \"account\".");
        let report = ErrorReport {
            constraint: Some(constraint),
            ..ErrorReport::new("23503", message).more_detail(&detail)
        };
        Error::Reported(Box::new(report)).in_table(&self.installation().schema, table)
    }

    /// Whether row security on `account` applies to the caller.
    pub fn row_security_applies(&self) -> bool {
        // Direct access implies that `account` has no row security, so READ COMMITTED needs no catalog lookup. Other
        // levels call `has_row_security` now, as with SQL, so that its cached result ignores later DDL in the call.
        let skips_lookup =
            transaction::is_read_committed() && self.heap.accesses_account_directly();
        !skips_lookup && self.has_row_security()
    }
}
