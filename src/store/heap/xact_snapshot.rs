//! Inserts a record above READ COMMITTED, with the steps of an INSERT and of its foreign key's trigger.
//!
//! At READ COMMITTED, the balance update replaces the foreign key's lock on the account. Here that lock is needed, or a
//! call would queue behind other waiters for the row, which can deadlock, and a debit that finds too low a balance
//! would miss a concurrent credit.

use crate::error::{Error, Result};
use crate::pg::errors::ErrorReport;
use crate::store::NewRecord;
use crate::store::heap::lookup::Scan;
use crate::store::heap::records::{OnConflict, insert_record};
use crate::store::heap::relation::OpenTable;
use crate::store::heap::{Direct, HeapAccess, IndexLookup, row_version};
use crate::value::Value;
use pgrx::pg_sys;

/// The executor's error for a row that was changed after the snapshot was taken. `change` is "update" or "delete".
pub fn serialization_failure(change: &str) -> Error {
    let message = format!("could not serialize access due to concurrent {change}");
    Error::Reported(Box::new(ErrorReport::new("40001", message)))
}

/// A record that [`HeapAccess::insert_new_key`] has inserted.
pub struct InsertedRecord {
    pub created_at: i64,
    /// Whether an INSERT would have fired the foreign key's trigger, whose check the caller must then perform.
    pub needs_key_check: bool,
}

impl<'a> HeapAccess<'a> {
    /// Inserts a record without waiting for its key. If the key is taken, returns `NeedsSql`, so that SQL handles it.
    pub fn insert_new_key(&self, new: &NewRecord<'_, 'a>) -> Direct<InsertedRecord> {
        let Some(open) = self.open_record(new.identity.table(), pg_sys::RowExclusiveLock) else {
            return Direct::NeedsSql;
        };
        // SAFETY: the record's table was just opened for writing.
        let reservation = unsafe { insert_record(&open, new, OnConflict::Return) };
        // In an unaltered table, the only trigger on INSERT is that of the foreign key.
        let needs_key_check = open.has_enabled_insert_trigger();
        // As an INSERT does, unlock the index, so that ALTER INDEX does not wait for the transaction. There are two
        // locks to release: first the insert's write lock, and then the handle's read lock.
        // SAFETY: the index is open, and the insert has locked it once in this mode.
        unsafe {
            pg_sys::UnlockRelationOid((*open.index()).rd_id, pg_sys::RowExclusiveLock as i32)
        };
        open.handle.close_and_unlock_index();
        let Some(created_at) = reservation.created_at else {
            return Direct::NeedsSql;
        };
        Direct::Done(InsertedRecord {
            created_at,
            needs_key_check,
        })
    }

    /// Locks an account `FOR KEY SHARE`, and returns whether it exists. Fails with 40001 if a transaction that the
    /// snapshot cannot see has deleted the row, changed its ID, or updated it under `FOR UPDATE`.
    pub fn lock_account_key(&self, account_id: i64) -> Result<Direct<bool>> {
        let Some(open) = self.open_account(pg_sys::RowShareLock) else {
            return Ok(Direct::NeedsSql);
        };
        // SAFETY: the slot holds a row.
        let read_tid = |slot: *mut pg_sys::TupleTableSlot| unsafe { (*slot).tts_tid };
        let found = open.lookup(&[Value::Bigint(account_id)], Scan::ToFirstRow, read_tid);
        // Release the index's lock before waiting for the row, or a REINDEX by the row's holder would deadlock.
        drop(open);
        let tid = match found {
            Direct::Done(IndexLookup::Row(tid)) => tid,
            Direct::Done(_) => return Ok(Direct::Done(false)),
            Direct::NeedsSql => return Ok(Direct::NeedsSql),
        };
        let account = self.installation.account()?.oid;
        // SAFETY: the table stays locked, and the transaction's snapshot keeps the row at its TID.
        if !unsafe { row_version::lock_for_key_share(account, &tid) } {
            return Err(serialization_failure("update"));
        }
        Ok(Direct::Done(true))
    }
}

impl OpenTable<'_> {
    /// Whether an INSERT would fire a trigger, given `session_replication_role` and `DISABLE TRIGGER`.
    fn has_enabled_insert_trigger(&self) -> bool {
        // SAFETY: the table is open, and `trigdesc` is null or has `numtriggers` elements. No catalog lookup, which
        // could rebuild it, happens meanwhile.
        unsafe {
            let Some(trigger_desc) = (*self.table()).trigdesc.as_ref() else {
                return false;
            };
            let firing_mode = match pg_sys::SessionReplicationRole as u32 {
                pg_sys::SESSION_REPLICATION_ROLE_REPLICA => pg_sys::TRIGGER_FIRES_ON_REPLICA,
                _ => pg_sys::TRIGGER_FIRES_ON_ORIGIN,
            };
            let count = trigger_desc.numtriggers as usize;
            let triggers = core::slice::from_raw_parts(trigger_desc.triggers, count);
            triggers.iter().any(|trigger| {
                trigger.tgtype as u32 & pg_sys::TRIGGER_TYPE_INSERT != 0
                    && [firing_mode, pg_sys::TRIGGER_FIRES_ALWAYS]
                        .contains(&(trigger.tgenabled as u8))
            })
        }
    }
}
