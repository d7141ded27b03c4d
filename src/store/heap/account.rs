//! Direct access to `account`: reads a balance without locking the row, and changes it with one update.

use crate::balance::Direction;
use crate::error::Result;
use crate::pg::{locks, roles, transaction};
use crate::store::heap::eligibility::TableState;
use crate::store::heap::relation::{Handle, OpenTable};
use crate::store::heap::write::{self, UpdateResult};
use crate::store::Store;
use crate::value::Value;
use pgrx::pg_sys::{self, ItemPointerData, TupleTableSlot};

/// A row version of `account` that this call has read.
#[derive(Clone, Copy)]
pub struct SeenAccount {
    account_id: i64,
    tid: ItemPointerData,
    balance: i64,
}

impl Store<'_> {
    /// Reads an account. Returns `None` if the call must use SQL, and `Some(None)` if the account does not exist. Takes
    /// only a read lock on `account`, because both access paths must lock the record table before they lock `account`
    /// for writing.
    fn read_account(&self, account_id: i64) -> Option<Option<SeenAccount>> {
        let open = self.open_account(pg_sys::AccessShareLock)?;
        let seen = self.fetch_account(&open, account_id);
        self.heap.account.set(Some(open.handle));
        self.heap.seen.set(seen);
        Some(seen)
    }

    fn fetch_account(&self, open: &OpenTable<'_>, account_id: i64) -> Option<SeenAccount> {
        let found = open.fetch(&[Value::Bigint(account_id)], |slot| {
            // SAFETY: the slot holds a row of this table.
            unsafe { self.seen_in(open, slot, account_id) }
        });
        found.row()
    }

    /// Reads the TID and the balance of a fetched account row.
    ///
    /// # Safety
    /// The slot holds a row of `account`.
    unsafe fn seen_in(
        &self,
        open: &OpenTable<'_>,
        slot: *mut TupleTableSlot,
        account_id: i64,
    ) -> SeenAccount {
        // SAFETY: the caller guarantees that the slot holds a row of `account`.
        unsafe {
            let balance = match open.read(self.memory, slot)[..] {
                [Value::Bigint(balance)] => balance,
                _ => 0,
            };
            SeenAccount {
                account_id,
                tid: (*slot).tts_tid,
                balance,
            }
        }
    }

    /// Whether direct access finds the account's row. Reuses the row that this call has already read, or else reads it.
    pub(super) fn has_seen(&self, account_id: i64) -> bool {
        let is_it =
            |seen: Option<SeenAccount>| seen.is_some_and(|seen| seen.account_id == account_id);
        is_it(self.heap.seen.get()) || is_it(self.read_account(account_id).flatten())
    }

    /// Predicts the balance after a debit or credit from the visible row, without waiting for concurrent updates.
    /// Returns `None` if no prediction is possible, as for a missing account or an insufficient balance.
    pub fn predict(
        &self,
        account_id: i64,
        amount: i64,
        direction: Direction,
    ) -> Result<Option<i64>> {
        // Lock order: the record table, then `account`.
        let table = self.heap.table;
        let balance = match table.and_then(|t| self.open_record(t, pg_sys::RowExclusiveLock)) {
            Some(open) => {
                self.heap.record.set(Some(open.handle));
                self.read_account(account_id)
                    .flatten()
                    .map(|seen| seen.balance)
            }
            None => self.balance_for_prediction(account_id)?,
        };
        balance.map_or(Ok(None), |balance| direction.apply(balance, amount))
    }

    /// Reads the balance for [`Store::predict`] when the call uses SQL. Returns `None` if the record table or `account`
    /// was altered, because an added trigger, constraint or index would see the predicted response, which can be wrong.
    /// The read itself can use direct access, because the final response comes from the balance that the UPDATE
    /// returns.
    fn balance_for_prediction(&self, account_id: i64) -> Result<Option<i64>> {
        let Some(table) = self.heap.table else {
            return Ok(None);
        };
        let installation = self.installation();
        let account = installation.account()?.oid;
        // Lock order: the record table, then `account`.
        locks::lock_for_writing(installation.record_table(table)?.oid);
        locks::lock_for_reading(account);
        if !installation.is_current() || !self.heap.are_as_installed(installation, table)? {
            return Ok(None);
        }
        match self.heap.states.account(installation)? {
            // Read directly only if no `ExecutorCheckPerms_hook` is installed, because such a hook must see every read.
            TableState::AsInstalled(columns) if !roles::has_permission_hook() => {
                let handle = Handle::open(account, pg_sys::AccessShareLock, None)
                    .map(|opened| opened.handle);
                let seen = handle.and_then(|handle| {
                    self.fetch_account(&OpenTable { handle, columns }, account_id)
                });
                Ok(seen.map(|seen| seen.balance))
            }
            _ => self.balance_by_sql(account_id),
        }
    }

    /// The account's balance, if the account exists and the caller may see it.
    pub fn balance(&self, account_id: i64) -> Result<Option<i64>> {
        match self.read_account(account_id) {
            Some(seen) => Ok(seen.map(|seen| seen.balance)),
            None => self.balance_by_sql(account_id),
        }
    }

    /// Debits or credits an account, waiting for its row lock. Returns the new balance, or `None` if no row was
    /// updated.
    pub fn move_balance(
        &self,
        account_id: i64,
        amount: i64,
        direction: Direction,
    ) -> Result<Option<i64>> {
        // A direct update needs the TID of a visible row, so fall back to SQL if none was found.
        if !self.has_seen(account_id) {
            return self.move_balance_by_sql(account_id, amount, direction);
        }
        transaction::prevent_if_read_only(c"UPDATE");
        let Some(open) = self.open_account(pg_sys::RowExclusiveLock) else {
            return self.move_balance_by_sql(account_id, amount, direction);
        };
        let seen = self
            .heap
            .seen
            .take()
            .or_else(|| self.fetch_account(&open, account_id));
        let Some(mut seen) = seen else {
            self.heap.account.set(Some(open.handle));
            return Ok(None);
        };
        let (key, balance) = (open.columns.key[0], open.columns.read[0].0);
        let result = loop {
            let Some(after) = direction.apply(seen.balance, amount)? else {
                break Ok(None);
            };
            let new = [
                (key, Value::Bigint(account_id)),
                (balance, Value::Bigint(after)),
            ];
            // SAFETY: the row was read from this table in this transaction. The table is unaltered, so `new` covers all
            // its columns.
            let update =
                unsafe { write::update(&open, &mut seen.tid, core::ptr::null_mut(), &new) };
            match update {
                UpdateResult::Done => break Ok(Some(after)),
                UpdateResult::ConcurrentlyUpdated(lock) => {
                    let latest = write::lock_latest(&open, &seen.tid, lock, |slot| {
                        // SAFETY: the slot holds a row of this table.
                        unsafe {
                            open.is_account(slot, account_id)
                                .then(|| self.seen_in(&open, slot, account_id))
                        }
                    });
                    match latest.flatten() {
                        Some(latest) => seen = latest,
                        None => break Ok(None),
                    }
                }
                UpdateResult::Deleted => break Ok(None),
                UpdateResult::Unsupported => {
                    drop(open);
                    return self.move_balance_by_sql(account_id, amount, direction);
                }
            }
        };
        self.heap.account.set(Some(open.handle));
        result
    }

    /// Whether row security on `account` applies to the caller.
    pub fn row_security_applies(&self) -> bool {
        // Skip the check if this call accesses `account` directly, which is possible only if the table has no row
        // security.
        (self.heap.given_up.get() || !self.heap.is_over_account()) && self.has_row_security()
    }
}
