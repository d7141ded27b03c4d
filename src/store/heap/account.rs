//! Direct access to `account`: reads a balance without waiting for the row, and changes it with one update.

use crate::balance::Direction;
use crate::error::Result;
use crate::identity::RecordTable;
use crate::pg::{roles, transaction};
use crate::store::heap::eligibility::TableState;
use crate::store::heap::lookup::Scan;
use crate::store::heap::relation::{Handle, OpenTable};
use crate::store::heap::write::{self, UpdateResult};
use crate::store::heap::xact_snapshot::concurrent;
use crate::store::heap::{row_version, Direct, HeapAccess, IndexLookup};
use crate::value::Value;
use pgrx::pg_sys::{self, ItemPointerData, TupleTableSlot};

/// A row version of `account` that this call has read.
#[derive(Clone, Copy)]
pub struct SeenAccount {
    account_id: i64,
    tid: ItemPointerData,
    balance: i64,
}

impl HeapAccess<'_> {
    /// Reads an account, which is `None` if it does not exist. Takes only a read lock on `account`, because both access
    /// paths must lock the record table before they lock `account` for writing.
    fn read_account(&self, account_id: i64) -> Direct<Option<SeenAccount>> {
        let Some(open) = self.open_account(pg_sys::AccessShareLock) else {
            return Direct::Declined;
        };
        let seen = self.fetch_account(&open, account_id, Scan::ToEnd);
        self.account.set(Some(open.handle));
        self.seen.set(match seen {
            Direct::Done(seen) => seen,
            Direct::Declined => None,
        });
        seen
    }

    fn fetch_account(
        &self,
        open: &OpenTable<'_>,
        account_id: i64,
        extent: Scan,
    ) -> Direct<Option<SeenAccount>> {
        let found = open.lookup(&[Value::Bigint(account_id)], extent, |slot| {
            // SAFETY: the slot holds a row of this table.
            unsafe { self.seen_in(open, slot, account_id) }
        });
        match found.map(IndexLookup::row) {
            Direct::Done(Some(seen)) => seen.map(Some),
            Direct::Done(None) => Direct::Done(None),
            Direct::Declined => Direct::Declined,
        }
    }

    /// Reads the TID and the balance of a fetched account row. Declines if the balance is not a `bigint`, such as NULL.
    ///
    /// # Safety
    /// The slot holds a row of `account`.
    unsafe fn seen_in(
        &self,
        open: &OpenTable<'_>,
        slot: *mut TupleTableSlot,
        account_id: i64,
    ) -> Direct<SeenAccount> {
        // SAFETY: the caller guarantees that the slot holds a row of `account`.
        unsafe {
            match open.read(self.memory, slot)[..] {
                [Value::Bigint(balance)] => Direct::Done(SeenAccount {
                    account_id,
                    tid: (*slot).tts_tid,
                    balance,
                }),
                _ => Direct::Declined,
            }
        }
    }

    /// Whether direct access finds the account's row. Reuses the row that this call has already read, or else reads it.
    pub(super) fn has_seen(&self, account_id: i64) -> bool {
        let is_account =
            |seen: Option<SeenAccount>| seen.is_some_and(|seen| seen.account_id == account_id);
        is_account(self.seen.get())
            || matches!(self.read_account(account_id), Direct::Done(seen) if is_account(seen))
    }

    /// The account's balance, or `None` if the account does not exist.
    pub fn balance(&self, account_id: i64) -> Direct<Option<i64>> {
        self.read_account(account_id)
            .map(|seen| seen.map(|seen| seen.balance))
    }

    /// Locks a record table for writing, and keeps it open for the insert that follows. Declines above READ COMMITTED,
    /// where a call must not hold the index's lock while it waits for `account`.
    pub fn lock_for_writing(&self, table: RecordTable) -> Direct<()> {
        if transaction::uses_xact_snapshot() {
            return Direct::Declined;
        }
        let Some(open) = self.open_record(table, pg_sys::RowExclusiveLock) else {
            return Direct::Declined;
        };
        self.record.set(Some(open.handle));
        Direct::Done(())
    }

    /// Like [`HeapAccess::balance`], but also for a call that writes with SQL. The caller must have locked `account`.
    pub fn peek_balance(&self, account_id: i64) -> Result<Direct<Option<i64>>> {
        let account = self.installation.account()?.oid;
        Ok(match self.states.account(&self.installation)? {
            // Read directly only if no `ExecutorCheckPerms_hook` is installed, because such a hook must see every read.
            TableState::AsInstalled(columns) if !roles::has_permission_hook() => {
                let handle = Handle::open(account, pg_sys::AccessShareLock, None)
                    .map(|opened| opened.handle);
                let seen = handle.map_or(Direct::Done(None), |handle| {
                    self.fetch_account(&OpenTable { handle, columns }, account_id, Scan::ToFirstRow)
                });
                seen.map(|seen| seen.map(|seen| seen.balance))
            }
            _ => Direct::Declined,
        })
    }

    /// Debits or credits an account, waiting for its row lock. Returns the new balance, or `None` if no row was
    /// updated. Above READ COMMITTED, fails with 40001 if the row has changed since the snapshot.
    pub fn update_balance(
        &self,
        account_id: i64,
        amount: i64,
        direction: Direction,
    ) -> Result<Direct<Option<i64>>> {
        let uses_xact_snapshot = transaction::uses_xact_snapshot();
        // A direct update needs the TID of a visible row.
        if !uses_xact_snapshot && !self.has_seen(account_id) {
            return Ok(Direct::Declined);
        }
        transaction::prevent_if_read_only(c"UPDATE");
        let Some(open) = self.open_account(pg_sys::RowExclusiveLock) else {
            return Ok(Direct::Declined);
        };
        if uses_xact_snapshot {
            // An UPDATE checks this even if the balance is insufficient.
            // SAFETY: the table is open.
            unsafe { pg_sys::CheckCmdReplicaIdentity(open.table(), pg_sys::CmdType::CMD_UPDATE) };
        }
        let seen = match self.seen.take() {
            Some(seen) => Direct::Done(Some(seen)),
            None => self.fetch_account(&open, account_id, Scan::ToFirstRow),
        };
        let mut seen = match seen {
            Direct::Done(Some(seen)) => seen,
            Direct::Done(None) => {
                self.account.set(Some(open.handle));
                return Ok(Direct::Done(None));
            }
            Direct::Declined => return Ok(Direct::Declined),
        };
        let (key, balance) = (open.columns.key[0], open.columns.read[0].0);
        let result = loop {
            let Some(after) = direction.apply(seen.balance, amount)? else {
                break None;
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
                UpdateResult::Done => break Some(after),
                UpdateResult::ConcurrentlyUpdated(_) if uses_xact_snapshot => {
                    return Err(concurrent("update"))
                }
                UpdateResult::Deleted if uses_xact_snapshot => return Err(concurrent("delete")),
                UpdateResult::ConcurrentlyUpdated(lock) => {
                    // SAFETY: the update of `seen.tid` has just returned `lock`, and the slot holds an account.
                    let latest = unsafe {
                        row_version::lock_latest(&open, &seen.tid, lock, |slot| {
                            open.is_account(slot, account_id)
                                .then(|| self.seen_in(&open, slot, account_id))
                        })
                    };
                    match latest.flatten() {
                        Some(Direct::Done(latest)) => seen = latest,
                        Some(Direct::Declined) => return Ok(Direct::Declined),
                        None => break None,
                    }
                }
                UpdateResult::Deleted => break None,
                UpdateResult::Unsupported => return Ok(Direct::Declined),
            }
        };
        self.account.set(Some(open.handle));
        Ok(Direct::Done(result))
    }

    /// Whether this call accesses `account` directly.
    pub fn has_account(&self) -> bool {
        self.references_account && !self.must_use_sql.get()
    }
}
