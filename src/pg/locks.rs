//! Locks on tables and their indexes.
//!
//! A SELECT keeps its index locks until the transaction ends. REINDEX first locks the table against writes and then
//! waits for the index locks, so it would deadlock with a call that looks up a key and then inserts it.
//! [`without_index_locks`] prevents the deadlock by releasing the index locks after the lookup (see
//! `tests/life/reindex_under_load.sh` and the isolation test `reindex_beside_an_abandoned_key`). Locking the table for
//! writing before the lookup would also work, but replays would then wait for CREATE INDEX.

use crate::pg::{compat, syscache};
use pgrx::pg_sys::{self, Oid};

/// Takes ACCESS SHARE on a table, until the end of the (sub)transaction.
pub fn lock_for_reading(table: Oid) {
    // SAFETY: any OID can be locked, whether or not the relation exists.
    unsafe { pg_sys::LockRelationOid(table, pg_sys::AccessShareLock as i32) };
}

/// Takes ROW EXCLUSIVE on a table, until the end of the (sub)transaction.
pub fn lock_for_writing(table: Oid) {
    // SAFETY: any OID can be locked, whether or not the relation exists.
    unsafe { pg_sys::LockRelationOid(table, pg_sys::RowExclusiveLock as i32) };
}

/// Holds ACCESS SHARE on a table only while `f` runs, which blocks most concurrent DDL.
pub fn with_read_lock<T>(table: Oid, f: impl FnOnce() -> T) -> T {
    lock_for_reading(table);
    let result = f();
    // SAFETY: releases the lock taken above, once. After an error the abort releases it.
    unsafe { pg_sys::UnlockRelationOid(table, pg_sys::AccessShareLock as i32) };
    result
}

/// Like [`with_read_lock`], but returns `None` without running `f` if the lock is not available at once.
pub fn try_with_read_lock<T>(table: Oid, f: impl FnOnce() -> T) -> Option<T> {
    let mode = pg_sys::AccessShareLock as i32;
    // SAFETY: any OID can be locked, whether or not the relation exists.
    let is_locked = unsafe { pg_sys::ConditionalLockRelationOid(table, mode) };
    let result = is_locked.then(f)?;
    // SAFETY: releases the lock taken above, once. After an error the abort releases it.
    unsafe { pg_sys::UnlockRelationOid(table, mode) };
    Some(result)
}

/// Runs `f`, then releases the read locks that it took on the table's indexes, so that a later write to the table
/// cannot deadlock with REINDEX. Locks that were already held are kept.
pub fn without_index_locks<T>(table: Oid, f: impl FnOnce() -> T) -> T {
    lock_for_reading(table);
    // A read locks indexes in the same mode as their table: ACCESS SHARE for a SELECT, and ROW SHARE for a foreign key
    // check.
    let modes = [pg_sys::AccessShareLock as i32, pg_sys::RowShareLock as i32];
    let not_held_before: Vec<(Oid, i32)> = index_oids(table)
        .into_iter()
        .flat_map(|index| modes.map(|mode| (index, mode)))
        .filter(|&(index, mode)| !is_held(index, mode))
        .collect();
    // Closing a cursor transfers its locks to the transaction's resource owner, and `LockRelease` releases only locks
    // of the current resource owner. Running `f` under the transaction's owner puts all index locks under one owner.
    let owner = ResourceOwnerGuard::switch_to_transaction();
    let result = f();
    for (index, mode) in not_held_before {
        let tag = lock_tag(index);
        // `f` may have taken the lock several times, and each call releases it once. `false` is `sessionLock`.
        // SAFETY: `f` took the lock under the current resource owner, which `LockRelease` requires.
        while is_held(index, mode) && unsafe { pg_sys::LockRelease(&tag, mode, false) } {}
    }
    drop(owner);
    result
}

/// Restores the previous resource owner, also during unwinding, because a caller may catch the error and continue.
struct ResourceOwnerGuard(pg_sys::ResourceOwner);

impl ResourceOwnerGuard {
    fn switch_to_transaction() -> Self {
        // SAFETY: the variables are backend-local, and CurTransactionResourceOwner lives as long as the
        // (sub)transaction.
        unsafe {
            let guard = ResourceOwnerGuard(pg_sys::CurrentResourceOwner);
            pg_sys::CurrentResourceOwner = pg_sys::CurTransactionResourceOwner;
            guard
        }
    }
}

impl Drop for ResourceOwnerGuard {
    fn drop(&mut self) {
        // SAFETY: the previous owner outlives this guard.
        unsafe { pg_sys::CurrentResourceOwner = self.0 };
    }
}

/// The OIDs of a table's indexes. The caller must have locked the table.
fn index_oids(table: Oid) -> Vec<Oid> {
    // SAFETY: the caller has locked the table. The index list is a copy, and is null if the table has no indexes.
    unsafe {
        let relation = pg_sys::try_relation_open(table, pg_sys::NoLock as i32);
        if relation.is_null() {
            return Vec::new();
        }
        let list = pg_sys::RelationGetIndexList(relation);
        let indexes = syscache::cells(list).map(|cell| cell.oid_value).collect();
        pg_sys::relation_close(relation, pg_sys::NoLock as i32);
        indexes
    }
}

/// Whether this transaction holds a lock on a relation of this database.
fn is_held(relation: Oid, mode: i32) -> bool {
    compat::holds_lock(&lock_tag(relation), mode)
}

/// The lock manager's tag for a relation of this database.
fn lock_tag(relation: Oid) -> pg_sys::LOCKTAG {
    let mut tag = pg_sys::LOCKTAG::default();
    // SAFETY: reads a backend-local variable, and writes only to `tag`.
    unsafe { pgrx::SET_LOCKTAG_RELATION!(tag, pg_sys::MyDatabaseId, relation).get() };
    tag
}
