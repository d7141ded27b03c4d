//! Fetches and locks row versions by TID. `table_slot_create` gets a null list, because slots are dropped explicitly.

use crate::pg::unguarded;
use crate::store::heap::relation::OpenTable;
use pgrx::pg_sys::{self, ItemPointerData, TupleTableSlot};

/// Locks the latest version of a row, and passes it to `read`. Returns `None` if the row was deleted.
///
/// # Safety
/// `tid` points to a row of this table, which the access method does not check.
pub unsafe fn lock_latest<T>(
    open: &OpenTable<'_>,
    tid: &ItemPointerData,
    mode: pg_sys::LockTupleMode::Type,
    read: impl FnOnce(*mut TupleTableSlot) -> T,
) -> Option<T> {
    let flags = pg_sys::TUPLE_LOCK_FLAG_FIND_LAST_VERSION;
    // SAFETY: the caller guarantees a row at `tid`.
    unsafe { lock_tuple(open.table(), tid, mode, flags, read) }
}

/// Locks a row version as `FOR KEY SHARE` does above READ COMMITTED. Returns false if a committed update or deletion
/// conflicts with that lock.
///
/// # Safety
/// The table is locked, and `tid` points to one of its rows.
pub unsafe fn lock_for_key_share(table: pg_sys::Oid, tid: &ItemPointerData) -> bool {
    let mode = pg_sys::LockTupleMode::LockTupleKeyShare;
    let flags = pg_sys::TUPLE_LOCK_FLAG_LOCK_UPDATE_IN_PROGRESS;
    // SAFETY: the caller guarantees the lock, and a row at `tid`. After an error, the abort closes the table.
    unsafe {
        let table = pg_sys::relation_open(table, pg_sys::NoLock as i32);
        let is_locked = lock_tuple(table, tid, mode, flags, |_| ()).is_some();
        pg_sys::relation_close(table, pg_sys::NoLock as i32);
        is_locked
    }
}

/// Calls `table_tuple_lock`, and passes the locked row to `read`. Returns `None` if no row was locked.
///
/// # Safety
/// The table is open, and `tid` points to one of its rows.
unsafe fn lock_tuple<T>(
    table: pg_sys::Relation,
    tid: &ItemPointerData,
    mode: pg_sys::LockTupleMode::Type,
    flags: u32,
    read: impl FnOnce(*mut TupleTableSlot) -> T,
) -> Option<T> {
    let mut tid_copy = *tid;
    // SAFETY: the caller guarantees a row at `tid`, and the slot has the type that the access method requires. The
    // guarded closure owns nothing that needs dropping.
    unsafe {
        let tuple_lock = (*(*table).rd_tableam).tuple_lock?;
        let (slot, result) = pg_sys::ffi::pg_guard_ffi_boundary(|| {
            let slot = unguarded::table_slot_create(table, core::ptr::null_mut());
            let mut failure = pg_sys::TM_FailureData::default();
            let command = unguarded::GetCurrentCommandId(false); // Does not mark the ID as used.
            unguarded::PushActiveSnapshot(unguarded::GetTransactionSnapshot());
            let result = tuple_lock(
                table,
                &mut tid_copy,
                unguarded::GetActiveSnapshot(),
                slot,
                command,
                mode,
                pg_sys::LockWaitPolicy::LockWaitBlock,
                flags as u8,
                &mut failure,
            );
            unguarded::PopActiveSnapshot();
            (slot, result)
        });
        let value = (result == pg_sys::TM_Result::TM_Ok).then(|| read(slot));
        pg_sys::ExecDropSingleTupleTableSlot(slot);
        value
    }
}

/// Passes the row version at `tid` to `read`. Returns `None` if this or a committed transaction updated or deleted it.
///
/// # Safety
/// `tid` was read from this table, which has stayed locked and has not been rewritten since.
pub unsafe fn fetch_version<T>(
    open: &OpenTable<'_>,
    tid: &ItemPointerData,
    read: impl FnOnce(*mut TupleTableSlot) -> T,
) -> Option<T> {
    let table = open.table();
    let mut tid_copy = *tid;
    // SAFETY: the table lock prevents truncation, so the block exists; the access method checks the offset. The
    // guarded closure owns nothing that needs dropping.
    unsafe {
        let fetch = (*(*table).rd_tableam).tuple_fetch_row_version?;
        let (slot, found) = pg_sys::ffi::pg_guard_ffi_boundary(|| {
            let slot = unguarded::table_slot_create(table, core::ptr::null_mut());
            // Use SnapshotSelf, which hides a row version that this transaction has already updated. Updating that
            // version again would raise an error.
            let snapshot = &raw mut pg_sys::SnapshotSelfData;
            let found = fetch(table, &mut tid_copy, snapshot, slot);
            (slot, found)
        });
        let value = found.then(|| read(slot));
        pg_sys::ExecDropSingleTupleTableSlot(slot);
        value
    }
}
