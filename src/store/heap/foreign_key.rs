//! Above READ COMMITTED, takes the lock on an account that the foreign key's trigger takes for a new record.
//!
//! The update of the balance cannot replace that lock. Without it, a call would queue behind other waiters for the
//! row, which can deadlock, and an insufficient debit would be refused without noticing a concurrent top-up.

use crate::error::Result;
use crate::store::heap::account::concurrent_update;
use crate::store::heap::relation::{Handle, OpenTable};
use crate::store::heap::{row_version, HeapAccess};
use pgrx::pg_sys;

impl HeapAccess<'_> {
    /// Locks the account that this call has read `FOR KEY SHARE`. Fails with 40001 if a transaction that the snapshot
    /// cannot see has deleted the row, changed its ID, or updated it under `FOR UPDATE`.
    pub(super) fn lock_referenced_account(&self) -> Result<()> {
        // Taking `seen` makes the update read the row again, which fails if SERIALIZABLE has canceled this transaction
        // during the wait.
        let Some(seen) = self.seen.take() else {
            return Ok(());
        };
        let account = self.installation.account()?.oid;
        // The read lock has kept the table and its primary key in place, so it opens.
        if let Some(opened) = Handle::open(account, pg_sys::RowShareLock, self.account.take()) {
            // SAFETY: the transaction's snapshot keeps the row at its TID, and the read lock prevents a rewrite.
            if !unsafe { row_version::lock_for_key_share(&opened.handle, &seen.tid) } {
                return Err(concurrent_update());
            }
            self.account.set(Some(opened.handle));
        }
        Ok(())
    }
}

impl OpenTable<'_> {
    /// Whether an INSERT would fire a trigger, given `session_replication_role` and `DISABLE TRIGGER`.
    pub fn has_enabled_insert_trigger(&self) -> bool {
        // SAFETY: the table is open, and `trigdesc` is null or has `numtriggers` elements. No catalog lookup, which
        // could rebuild it, happens meanwhile.
        unsafe {
            let Some(description) = (*self.table()).trigdesc.as_ref() else {
                return false;
            };
            let in_this_role = match pg_sys::SessionReplicationRole as u32 {
                pg_sys::SESSION_REPLICATION_ROLE_REPLICA => pg_sys::TRIGGER_FIRES_ON_REPLICA,
                _ => pg_sys::TRIGGER_FIRES_ON_ORIGIN,
            };
            let count = description.numtriggers as usize;
            let triggers = core::slice::from_raw_parts(description.triggers, count);
            triggers.iter().any(|trigger| {
                trigger.tgtype as u32 & pg_sys::TRIGGER_TYPE_INSERT != 0
                    && [in_this_role, pg_sys::TRIGGER_FIRES_ALWAYS]
                        .contains(&(trigger.tgenabled as u8))
            })
        }
    }
}
