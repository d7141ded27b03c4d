//! Direct access to `account`: reads a balance without waiting for the row, and changes it with one update.

use crate::balance::Direction;
use crate::error::Result;
use crate::identity::RecordTable;
use crate::pg::{roles, transaction};
use crate::store::heap::eligibility::TableState;
use crate::store::heap::lookup::Scan;
use crate::store::heap::relation::{Handle, OpenTable};
use crate::store::heap::write::{self, NO_OLD_ROW, UpdateResult};
use crate::store::heap::xact_snapshot::serialization_failure;
use crate::store::heap::{Direct, HeapAccess, IndexLookup, row_version};
use crate::value::Value;
use pgrx::pg_sys::{self, ItemPointerData, TupleTableSlot};

/// A row version of `account` that this call has read.
#[derive(Clone, Copy)]
pub struct AccountRow {
    account_id: i64,
    tid: ItemPointerData,
    balance: i64,
}

impl HeapAccess<'_> {
    /// Reads an account, which is `None` if it does not exist, and remembers its row for the update. Locks the table
    /// only in ACCESS SHARE mode, because a call must lock the record table before it locks `account` for writing.
    fn read_account(&self, account_id: i64) -> Direct<Option<AccountRow>> {
        let Some(open) = self.open_account(pg_sys::AccessShareLock) else {
            return Direct::NeedsSql;
        };
        let found = self.fetch_account(&open, account_id, Scan::ToEnd);
        self.account_handle.set(Some(open.handle));
        self.last_account.set(match found {
            Direct::Done(row) => row,
            Direct::NeedsSql => None,
        });
        found
    }

    /// Looks up an account in the open table. Returns `Done(None)` if no row is visible.
    fn fetch_account(
        &self,
        open: &OpenTable<'_>,
        account_id: i64,
        extent: Scan,
    ) -> Direct<Option<AccountRow>> {
        let found = open.lookup(&[Value::Bigint(account_id)], extent, |slot| {
            // SAFETY: the slot holds a row of this table.
            unsafe { self.read_row(open, slot, account_id) }
        });
        match found.map(IndexLookup::row) {
            Direct::Done(Some(read_result)) => read_result.map(Some),
            Direct::Done(None) => Direct::Done(None),
            Direct::NeedsSql => Direct::NeedsSql,
        }
    }

    /// Reads the TID and the balance of a fetched row. Returns `NeedsSql` if its balance is NULL.
    ///
    /// # Safety
    /// The slot holds a row of `account`.
    unsafe fn read_row(
        &self,
        open: &OpenTable<'_>,
        slot: *mut TupleTableSlot,
        account_id: i64,
    ) -> Direct<AccountRow> {
        // SAFETY: the caller guarantees that the slot holds a row of `account`.
        unsafe {
            match open.read(self.memory, slot)[..] {
                [Value::Bigint(balance)] => Direct::Done(AccountRow {
                    account_id,
                    tid: (*slot).tts_tid,
                    balance,
                }),
                _ => Direct::NeedsSql,
            }
        }
    }

    /// Whether direct access finds the account's row. Reuses the row that this call has already read, or else reads it.
    pub(super) fn sees_account(&self, account_id: i64) -> bool {
        let is_account =
            |row: Option<AccountRow>| row.is_some_and(|row| row.account_id == account_id);
        is_account(self.last_account.get())
            || matches!(self.read_account(account_id), Direct::Done(row) if is_account(row))
    }

    /// The account's balance, or `None` if the account does not exist.
    pub fn balance(&self, account_id: i64) -> Direct<Option<i64>> {
        self.read_account(account_id)
            .map(|found| found.map(|row| row.balance))
    }

    /// Locks a record table for writing, and keeps it open for the insert that follows. Above READ COMMITTED, only
    /// returns `NeedsSql`, because there a call must not hold the index's lock while it waits for `account`.
    pub fn lock_for_writing(&self, table: RecordTable) -> Direct<()> {
        if transaction::uses_xact_snapshot() {
            return Direct::NeedsSql;
        }
        let Some(open) = self.open_record(table, pg_sys::RowExclusiveLock) else {
            return Direct::NeedsSql;
        };
        self.record_handle.set(Some(open.handle));
        Direct::Done(())
    }

    /// Reads the balance for a prediction, by direct access even if the rest of the call uses SQL. It is `None` if the
    /// account is missing. Returns `NeedsSql` if `account` was altered. The caller must have locked that table.
    pub fn peek_balance(&self, account_id: i64) -> Result<Direct<Option<i64>>> {
        let account = self.installation.account()?.oid;
        Ok(match self.states.account(&self.installation)? {
            // Read directly only if no `ExecutorCheckPerms_hook` is installed, because such a hook must see every read.
            TableState::Original(columns) if !roles::has_permission_hook() => {
                let handle = Handle::open(account, pg_sys::AccessShareLock, None)
                    .map(|opened| opened.handle);
                let lookup = handle.map_or(Direct::Done(None), |handle| {
                    self.fetch_account(&OpenTable { handle, columns }, account_id, Scan::ToFirstRow)
                });
                lookup.map(|found| found.map(|row| row.balance))
            }
            _ => Direct::NeedsSql,
        })
    }

    /// Debits or credits an account, waiting for its row lock. Returns the new balance, or `None` if the account has
    /// been deleted or its balance is insufficient.
    pub fn update_balance(
        &self,
        account_id: i64,
        amount: i64,
        direction: Direction,
    ) -> Result<Direct<Option<i64>>> {
        if transaction::uses_xact_snapshot() {
            return self.update_balance_with_xact_snapshot(account_id, amount, direction);
        }
        // Leave a missing account to SQL, because a direct update needs the TID of a visible row.
        if !self.sees_account(account_id) {
            return Ok(Direct::NeedsSql);
        }
        transaction::prevent_if_read_only(c"UPDATE");
        let Some(open) = self.open_account(pg_sys::RowExclusiveLock) else {
            return Ok(Direct::NeedsSql);
        };
        // If `open_account` waited for its lock, it has discarded the row that `sees_account` read. Then read it again.
        let found = match self.last_account.take() {
            Some(row) => Direct::Done(Some(row)),
            None => self.fetch_account(&open, account_id, Scan::ToFirstRow),
        };
        let mut row = match found {
            Direct::Done(Some(row)) => row,
            Direct::Done(None) => {
                self.account_handle.set(Some(open.handle));
                return Ok(Direct::Done(None));
            }
            Direct::NeedsSql => return Ok(Direct::NeedsSql),
        };
        let result = loop {
            let Some(new_balance) = direction.apply(row.balance, amount)? else {
                break None;
            };
            // SAFETY: the row was read from this table in this transaction.
            match unsafe { write_balance(&open, &mut row, new_balance) } {
                UpdateResult::Done => break Some(new_balance),
                // As an UPDATE does, lock the latest version and retry, unless it was deleted or has another ID.
                UpdateResult::ConcurrentlyUpdated(lock_mode) => {
                    // SAFETY: the update of `row.tid` has just returned `lock_mode`, and the slot holds an account.
                    let latest = unsafe {
                        row_version::lock_latest(&open, &row.tid, lock_mode, |slot| {
                            open.is_account(slot, account_id)
                                .then(|| self.read_row(&open, slot, account_id))
                        })
                    };
                    match latest.flatten() {
                        Some(Direct::Done(latest)) => row = latest,
                        Some(Direct::NeedsSql) => return Ok(Direct::NeedsSql),
                        None => break None,
                    }
                }
                UpdateResult::Deleted => break None,
                UpdateResult::Unsupported => return Ok(Direct::NeedsSql),
            }
        };
        self.account_handle.set(Some(open.handle));
        Ok(Direct::Done(result))
    }

    /// [`Self::update_balance`] above READ COMMITTED. Fails with 40001 if the row has changed since the snapshot.
    /// Leaves a missing account, an insufficient balance and an overflow to SQL, whose UPDATE may scan further rows.
    fn update_balance_with_xact_snapshot(
        &self,
        account_id: i64,
        amount: i64,
        direction: Direction,
    ) -> Result<Direct<Option<i64>>> {
        transaction::prevent_if_read_only(c"UPDATE");
        let Some(open) = self.open_account(pg_sys::RowExclusiveLock) else {
            return Ok(Direct::NeedsSql);
        };
        let Direct::Done(Some(mut row)) = self.fetch_account(&open, account_id, Scan::PastOwnRow)
        else {
            return Ok(Direct::NeedsSql);
        };
        let Ok(Some(new_balance)) = direction.apply(row.balance, amount) else {
            return Ok(Direct::NeedsSql);
        };
        // SAFETY: the row was just read from this table.
        match unsafe { write_balance(&open, &mut row, new_balance) } {
            UpdateResult::Done => Ok(Direct::Done(Some(new_balance))),
            UpdateResult::ConcurrentlyUpdated(_) => Err(serialization_failure("update")),
            UpdateResult::Deleted => Err(serialization_failure("delete")),
            UpdateResult::Unsupported => Ok(Direct::NeedsSql),
        }
    }

    /// Gives the account in `slot` the balance that `decide` returns for its latest one. If that is the same, only locks
    /// the row. Returns false if the account has been deleted or has another ID.
    ///
    /// # Safety
    /// The table is `account`, and is locked for writing. The slot holds one of its rows, which a snapshot keeps.
    pub(super) unsafe fn change_balance(
        &self,
        open: &OpenTable<'_>,
        slot: *mut TupleTableSlot,
        account_id: i64,
        mut decide: impl FnMut(i64) -> i64,
    ) -> bool {
        // SAFETY: the caller guarantees the table lock and the first row, and the row lock keeps the latest version.
        unsafe {
            let read = |slot| match self.read_row(open, slot, account_id) {
                Direct::Done(row) if open.is_account(slot, account_id) => Some(row),
                _ => None,
            };
            let Some(mut row) = read(slot) else {
                return false;
            };
            let balance = decide(row.balance);
            if balance != row.balance
                && write_balance(open, &mut row, balance) == UpdateResult::Done
            {
                return true;
            }
            let mode = pg_sys::LockTupleMode::LockTupleNoKeyExclusive;
            let Some(mut row) = row_version::lock_latest(open, &row.tid, mode, read).flatten()
            else {
                return false;
            };
            let balance = decide(row.balance);
            balance == row.balance || write_balance(open, &mut row, balance) == UpdateResult::Done
        }
    }

    pub fn accesses_account_directly(&self) -> bool {
        self.references_account && !self.must_use_sql.get()
    }
}

/// Updates `row` to `balance`, after waiting for transactions that have locked it.
///
/// # Safety
/// The table is `account`, and is locked for writing. `row` was read from it in this transaction.
unsafe fn write_balance(open: &OpenTable<'_>, row: &mut AccountRow, balance: i64) -> UpdateResult {
    let (balance_attnum, _type) = open.columns.read[0];
    let values = [
        (open.columns.key[0], Value::Bigint(row.account_id)),
        (balance_attnum, Value::Bigint(balance)),
    ];
    // SAFETY: the caller guarantees the lock and the TID. The table is unaltered, so `values` covers all its columns,
    // and none has to be copied from the old row.
    unsafe { write::update(open, &mut row.tid, NO_OLD_ROW, &values) }
}
