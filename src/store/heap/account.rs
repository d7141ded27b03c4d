//! The account: seen without being locked, and moved by one update.

use crate::balance::Direction;
use crate::error::Result;
use crate::pg::{locks, roles, transaction};
use crate::store::heap::eligibility::TableState;
use crate::store::heap::relation::{Handle, OpenTable};
use crate::store::heap::write::{self, UpdateResult};
use crate::store::Store;
use crate::value::Value;
use pgrx::pg_sys::{self, ItemPointerData, TupleTableSlot};

/// A row of `account` as it was last seen.
#[derive(Clone, Copy)]
pub struct SeenAccount {
    account_id: i64,
    tid: ItemPointerData,
    balance: i64,
}

impl Store<'_> {
    /// Reads the account as it is now. Its write lock is asked for where it is updated, after that of the
    /// record's table: calls on both ways take them in one order, and whoever waits holds its key.
    fn see(&self, account_id: i64) -> Option<Option<SeenAccount>> {
        let open = self.open_account(pg_sys::AccessShareLock)?;
        let seen = self.look(&open, account_id);
        self.heap.account.set(Some(open.handle));
        self.heap.seen.set(seen);
        Some(seen)
    }

    fn look(&self, open: &OpenTable<'_>, account_id: i64) -> Option<SeenAccount> {
        let found = open.fetch(&[Value::Bigint(account_id)], |slot| {
            // SAFETY: the slot holds a row of this table.
            unsafe { self.seen_in(open, slot, account_id) }
        });
        found.row()
    }

    /// # Safety
    /// The slot holds a row of `account`.
    unsafe fn seen_in(
        &self,
        open: &OpenTable<'_>,
        slot: *mut TupleTableSlot,
        account_id: i64,
    ) -> SeenAccount {
        // SAFETY: the caller's promise.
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

    /// Whether this account was seen, now or before.
    pub(super) fn has_seen(&self, account_id: i64) -> bool {
        let is_it =
            |seen: Option<SeenAccount>| seen.is_some_and(|seen| seen.account_id == account_id);
        is_it(self.heap.seen.get()) || is_it(self.see(account_id).flatten())
    }

    /// What an account's balance would become, as far as that can be told without waiting.
    pub fn predict(
        &self,
        account_id: i64,
        amount: i64,
        direction: Direction,
    ) -> Result<Option<i64>> {
        // Whoever changes a record and its account locks the tables in this order.
        let table = self.heap.table;
        let balance = match table.and_then(|t| self.open_record(t, pg_sys::RowExclusiveLock)) {
            Some(open) => {
                self.heap.record.set(Some(open.handle));
                self.see(account_id).flatten().map(|seen| seen.balance)
            }
            None => self.balance_for_prediction(account_id)?,
        };
        balance.map_or(Ok(None), |balance| direction.apply(balance, amount))
    }

    /// The account's balance for a call that writes by SQL, where its record may be stored with a reply that is still to
    /// come: where nobody's trigger, check or index can see it before that. Read without a statement, since the balance
    /// that counts is the one that the UPDATE returns.
    fn balance_for_prediction(&self, account_id: i64) -> Result<Option<i64>> {
        let Some(table) = self.heap.table else {
            return Ok(None);
        };
        let installation = self.installation();
        let account = installation.account()?.oid;
        // Whoever changes a record and its account locks the tables in this order.
        locks::lock_for_writing(installation.record_table(table)?.oid);
        locks::lock_for_reading(account);
        if !installation.is_current() || !self.heap.are_as_installed(installation, table)? {
            return Ok(None);
        }
        match self.heap.states.account(installation)? {
            // A module that checks permissions is to see every read.
            TableState::AsInstalled(columns) if !roles::has_permission_hook() => {
                let handle = Handle::open(account, pg_sys::AccessShareLock, None)
                    .map(|opened| opened.handle);
                let seen =
                    handle.and_then(|handle| self.look(&OpenTable { handle, columns }, account_id));
                Ok(seen.map(|seen| seen.balance))
            }
            _ => self.balance_by_sql(account_id),
        }
    }

    /// The account's balance, if the account exists and the caller may see it.
    pub fn balance(&self, account_id: i64) -> Result<Option<i64>> {
        match self.see(account_id) {
            Some(seen) => Ok(seen.map(|seen| seen.balance)),
            None => self.balance_by_sql(account_id),
        }
    }

    /// Moves an amount, waiting for others that hold the account. Answers the new balance, or
    /// nothing where no row was changed.
    pub fn move_balance(
        &self,
        account_id: i64,
        amount: i64,
        direction: Direction,
    ) -> Result<Option<i64>> {
        // An account that is not there to be seen is not there to be locked either.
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
            .or_else(|| self.look(&open, account_id));
        let Some(mut seen) = seen else {
            self.heap.account.set(Some(open.handle));
            return Ok(None);
        };
        let (key, balance) = (open.columns.key[0], open.columns.read[0].0);
        let answer = loop {
            let Some(after) = direction.apply(seen.balance, amount)? else {
                break Ok(None);
            };
            let new = [
                (key, Value::Bigint(account_id)),
                (balance, Value::Bigint(after)),
            ];
            // SAFETY: the row was read from this table in this transaction, and as installed it
            // has no other columns.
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
        answer
    }

    /// Whether row security on `account` applies to the caller.
    pub fn row_security_applies(&self) -> bool {
        // As installed, the account has no policies.
        (self.heap.given_up.get() || !self.heap.is_over_account()) && self.has_row_security()
    }
}
