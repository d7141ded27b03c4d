//! Opens a table with its primary key index, and reads the columns of its rows.

use crate::pg::memory::{Memory, allocator};
use crate::pg::{compat, unguarded};
use crate::store::heap::eligibility::ColumnNumbers;
use crate::value::{ColumnType, Row, Value};
use pgrx::pg_sys::{self, Oid};

/// An open table and its open primary key index.
#[derive(Clone, Copy)]
struct Relations {
    table: pg_sys::Relation,
    index: pg_sys::Relation,
}

/// Owns [`Relations`], which are closed by [`close`] or on drop.
pub struct Handle {
    relations: Relations,
    /// The strongest lock mode that was requested on the table.
    lock: u32,
}

impl Drop for Handle {
    fn drop(&mut self) {
        // While an error unwinds, leave the relations open: the abort of the (sub)transaction closes them.
        if !std::thread::panicking() {
            // SAFETY: the table and its index are still open. The only other code that closes them is the function
            // `close` below, which calls `mem::forget` on the handle, so that this destructor does not run.
            unsafe { pg_sys::ffi::pg_guard_ffi_boundary(|| self.relations.close(self.lock)) };
        }
    }
}

/// Closes up to two tables under a single `pg_guard_ffi_boundary`, which is cheaper than dropping each handle.
pub fn close(handles: [Option<Handle>; 2]) {
    let to_close = handles.map(|handle| {
        handle.map(|handle| {
            let (relations, lock) = (handle.relations, handle.lock);
            core::mem::forget(handle);
            (relations, lock)
        })
    });
    if to_close.iter().all(Option::is_none) {
        return;
    }
    // SAFETY: `Handle::open` opened these relations. Their handles were forgotten, so `Drop` cannot close them again.
    unsafe {
        pg_sys::ffi::pg_guard_ffi_boundary(|| {
            for (relations, lock) in to_close.into_iter().flatten() {
                relations.close(lock);
            }
        });
    }
}

pub struct Opened {
    pub handle: Handle,
    /// Whether the call had to wait for the table lock.
    pub waited: bool,
}

impl Relations {
    /// Closes the table and its index. The table stays locked until the transaction ends. If the table was opened for
    /// writing, the index stays locked too, so that later calls in the transaction need not lock it again. If it was
    /// opened for reading, the index lock is released: REINDEX locks the table before the index, and would deadlock
    /// with a call that holds the index lock and then locks the table for writing.
    ///
    /// # Safety
    /// Called inside `pg_guard_ffi_boundary`, at most once for each table that was opened.
    unsafe fn close(self, lock: u32) {
        let index_lock_to_release = if lock < pg_sys::RowExclusiveLock {
            pg_sys::AccessShareLock
        } else {
            pg_sys::NoLock
        };
        // SAFETY: `Handle::open` opened both relations, and they have not been closed.
        unsafe {
            unguarded::index_close(self.index, index_lock_to_release as i32);
            unguarded::relation_close(self.table, pg_sys::NoLock as i32);
        }
    }
}

impl Handle {
    /// Closes the table, and unlocks its index even if the table was opened for writing. The destructor does both when
    /// `self` is dropped here, because the lowered `lock` makes it treat the table as opened for reading.
    pub fn close_and_unlock_index(mut self) {
        self.lock = pg_sys::AccessShareLock;
    }

    /// Locks and opens a table with its primary key index. `previous` is a handle of the same table from an earlier
    /// step of the call, and is reused if possible. Returns `None` if the table was dropped or has no primary key.
    pub fn open(oid: Oid, lock: u32, previous: Option<Self>) -> Option<Opened> {
        let previous = match previous {
            Some(handle) if handle.lock >= lock => {
                return Some(Opened {
                    handle,
                    waited: false,
                });
            }
            // The lock is too weak. Skip the destructor, because `Relations::open` reuses or closes the relations.
            Some(handle) => {
                let relations = handle.relations;
                core::mem::forget(handle);
                Some(relations)
            }
            None => None,
        };
        // SAFETY: the table is locked before it is opened, and is closed by the handle or by the abort of the
        // (sub)transaction. The guarded closure owns nothing that needs dropping.
        let opened =
            unsafe { pg_sys::ffi::pg_guard_ffi_boundary(|| Relations::open(oid, lock, previous)) };
        opened.map(|(relations, waited)| Opened {
            handle: Handle { relations, lock },
            waited,
        })
    }
}

impl Relations {
    /// Locks and opens a table with its primary key index, and also returns whether it waited for the lock. Reuses
    /// `previous` if the lock is granted at once. Returns `None` if the table was dropped or has no primary key.
    ///
    /// # Safety
    /// Called inside `pg_guard_ffi_boundary`. If `previous` is given, it is table `oid`, already open with a weaker
    /// lock. The caller must not use `previous` afterwards.
    unsafe fn open(oid: Oid, lock: u32, previous: Option<Self>) -> Option<(Self, bool)> {
        let (access_share, no_lock) = (pg_sys::AccessShareLock as i32, pg_sys::NoLock as i32);
        // SAFETY: the caller provides the error boundary and transfers ownership of `previous`. The table is locked
        // before it is opened.
        unsafe {
            let is_granted = unguarded::ConditionalLockRelationOid(oid, lock as i32);
            if let Some(relations) = previous.filter(|_| is_granted) {
                return Some((relations, false));
            }
            if !is_granted {
                // Release the index's lock before waiting for the table, or this call could deadlock with REINDEX.
                if let Some(relations) = previous {
                    relations.close(pg_sys::AccessShareLock);
                }
                unguarded::LockRelationOid(oid, lock as i32);
            }
            // The table may have been dropped before the lock was granted.
            let table = unguarded::try_relation_open(oid, no_lock);
            if table.is_null() {
                return None;
            }
            let index_oid = compat::primary_key(table);
            if index_oid == Oid::INVALID {
                unguarded::relation_close(table, no_lock);
                return None;
            }
            let index = unguarded::index_open(index_oid, access_share);
            Some((Relations { table, index }, !is_granted))
        }
    }
}

/// An open table with its attribute numbers. Writes trust those numbers, so no code outside `heap` may replace them.
pub struct OpenTable<'s> {
    pub(super) handle: Handle,
    pub(super) columns: &'s ColumnNumbers,
}

impl OpenTable<'_> {
    pub fn table(&self) -> pg_sys::Relation {
        self.handle.relations.table
    }

    pub fn index(&self) -> pg_sys::Relation {
        self.handle.relations.index
    }

    /// Copies a fetched row's lookup columns (`ColumnNumbers::read`) into `memory`.
    ///
    /// # Safety
    /// The slot holds a row of this table.
    pub unsafe fn read<'a>(
        &self,
        memory: Memory<'a>,
        slot: *mut pg_sys::TupleTableSlot,
    ) -> Row<'a> {
        // SAFETY: the caller guarantees a row of this table, and the attribute numbers and types were checked against
        // its catalog entry.
        unsafe { read(memory, slot, &self.columns.read) }
    }

    /// The creation time of a fetched record.
    ///
    /// # Safety
    /// The slot holds a row of this table, which is a record table.
    pub unsafe fn created_at(&self, slot: *mut pg_sys::TupleTableSlot) -> i64 {
        // SAFETY: the attribute number was read from the catalog, and the column is a NOT NULL `timestamptz`.
        unsafe {
            deform(slot, self.columns.created_at);
            let datum = *(*slot).tts_values.add(self.columns.created_at as usize - 1);
            datum.value() as i64
        }
    }

    /// Whether a row of `account` has this `account_id`.
    ///
    /// # Safety
    /// The slot holds a row of this table, and the table is `account`.
    pub unsafe fn is_account(&self, slot: *mut pg_sys::TupleTableSlot, account_id: i64) -> bool {
        // SAFETY: the caller guarantees a row of `account`, whose key column is a NOT NULL `bigint` with this attribute
        // number.
        unsafe {
            let number = self.columns.key[0];
            deform(slot, number);
            (*(*slot).tts_values.add(number as usize - 1)).value() as i64 == account_id
        }
    }
}

/// Copies and detoasts columns of a fetched row.
///
/// # Safety
/// The slot holds a row that has columns with these numbers and types.
pub unsafe fn read<'a>(
    memory: Memory<'a>,
    slot: *mut pg_sys::TupleTableSlot,
    columns: &[(i16, ColumnType)],
) -> Row<'a> {
    // SAFETY: the caller guarantees the attribute numbers and types, and the row is first deformed up to the highest of
    // them.
    unsafe {
        let last = columns.iter().map(|&(number, _)| number).max();
        deform(slot, last.unwrap_or(0));
        let value = |&(number, kind): &(i16, ColumnType)| {
            let index = number as usize - 1;
            if *(*slot).tts_isnull.add(index) {
                Value::Null
            } else {
                memory.copy_datum(kind, *(*slot).tts_values.add(index))
            }
        };
        // Reserve one extra element, because a caller may append the row's `xmin`.
        let mut row = allocator::with_capacity(columns.len() + 1);
        row.extend(columns.iter().map(value));
        row
    }
}

/// Whether a transaction has locked, updated or deleted a row version. Only a hint, because the buffer is not locked.
///
/// # Safety
/// The slot holds a row that was fetched from a heap table.
pub unsafe fn has_xmax(slot: *mut pg_sys::TupleTableSlot) -> bool {
    // SAFETY: a heap table's slot begins with a HeapTupleTableSlot, and its buffer pin keeps the tuple in place.
    unsafe {
        let header = (*(*slot.cast::<pg_sys::HeapTupleTableSlot>()).tuple).t_data;
        (&raw const (*header).t_choice.t_heap.t_xmax).read_volatile()
            != pg_sys::InvalidTransactionId
    }
}

/// Deforms a row up to attribute `last`.
///
/// # Safety
/// The slot holds a row with at least `last` attributes.
unsafe fn deform(slot: *mut pg_sys::TupleTableSlot, last: i16) {
    // SAFETY: the caller guarantees that the slot holds a row with at least `last` attributes.
    unsafe {
        if (*slot).tts_nvalid < last {
            pg_sys::slot_getsomeattrs_int(slot, i32::from(last));
        }
    }
}
