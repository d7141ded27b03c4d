//! A table and its primary key's index, open for one operation after the other.

use crate::identity::KeyValues;
use crate::pg::memory::Memory;
use crate::pg::probe::Keys;
use crate::pg::{unguarded, versions};
use crate::store::heap::eligibility::ColumnNumbers;
use crate::value::{Row, Value};
use pgrx::pg_sys::{self, Oid};

/// A table and its index that are open.
#[derive(Clone, Copy)]
struct Pair {
    table: pg_sys::Relation,
    index: pg_sys::Relation,
}

/// The same, to be closed once, by [`close`] or when it is dropped.
pub struct Handle {
    pair: Pair,
    /// The strongest lock that was asked for on the table.
    lock: u32,
}

impl Drop for Handle {
    fn drop(&mut self) {
        // While an error unwinds, the end of the (sub)transaction closes them.
        if !std::thread::panicking() {
            // SAFETY: opened by `open`, and closed nowhere else: `close` forgets what it closes.
            unsafe { pg_sys::ffi::pg_guard_ffi_boundary(|| self.pair.close(self.lock)) };
        }
    }
}

/// Closes what is open, behind one boundary.
pub fn close(handles: [Option<Handle>; 2]) {
    let pairs = handles.map(|handle| {
        handle.map(|handle| {
            let (pair, lock) = (handle.pair, handle.lock);
            core::mem::forget(handle);
            (pair, lock)
        })
    });
    if pairs.iter().all(Option::is_none) {
        return;
    }
    // SAFETY: each was opened by `open`, and its handle is forgotten.
    unsafe {
        pg_sys::ffi::pg_guard_ffi_boundary(|| {
            for (pair, lock) in pairs.into_iter().flatten() {
                pair.close(lock);
            }
        });
    }
}

/// What came of opening a table.
pub struct Opened {
    pub handle: Handle,
    /// Whether a lock was waited for.
    pub waited: bool,
}

impl Pair {
    /// Closes both. The lock on the table stays until the transaction ends. So does that on the index
    /// where the table is locked for writing, so that a statement of many calls takes it once. After a
    /// look-up it does not: whoever rebuilds an index locks its table first, and so would wait for it in
    /// a circle with a call that goes on to write.
    ///
    /// # Safety
    /// Called behind a boundary, once.
    unsafe fn close(self, lock: u32) {
        let release = if lock < pg_sys::RowExclusiveLock {
            pg_sys::AccessShareLock
        } else {
            pg_sys::NoLock
        };
        // SAFETY: opened by `Handle::open`.
        unsafe {
            unguarded::index_close(self.index, release as i32);
            unguarded::relation_close(self.table, pg_sys::NoLock as i32);
        }
    }
}

impl Handle {
    /// Locks a table and opens it with its primary key, or does what is missing of that. Answers
    /// nothing where it is gone or has no primary key.
    pub fn open(oid: Oid, lock: u32, stored: Option<Self>) -> Option<Opened> {
        let stored = match stored {
            Some(handle) if handle.lock >= lock => {
                return Some(Opened {
                    handle,
                    waited: false,
                })
            }
            Some(handle) => {
                let pair = handle.pair;
                core::mem::forget(handle);
                Some(pair)
            }
            None => None,
        };
        // SAFETY: the table is locked before it is opened; both are closed by `close`, or by the
        // end of the (sub)transaction. The steps are taken behind one boundary, with nothing on the
        // stack that would have to be dropped.
        let opened =
            unsafe { pg_sys::ffi::pg_guard_ffi_boundary(|| Pair::open(oid, lock, stored)) };
        opened.map(|(pair, waited)| Opened {
            handle: Handle { pair, lock },
            waited,
        })
    }
}

impl Pair {
    /// # Safety
    /// Called behind a boundary; `kept` is this table, open with a weaker lock, and is not used
    /// afterwards.
    unsafe fn open(oid: Oid, lock: u32, stored: Option<Self>) -> Option<(Self, bool)> {
        let (access_share, no_lock) = (pg_sys::AccessShareLock as i32, pg_sys::NoLock as i32);
        // SAFETY: the caller's promise.
        unsafe {
            let at_once = unguarded::ConditionalLockRelationOid(oid, lock as i32);
            if let Some(pair) = stored.filter(|_| at_once) {
                return Some((pair, false));
            }
            if !at_once {
                if let Some(pair) = stored {
                    pair.close(pg_sys::AccessShareLock);
                }
                unguarded::LockRelationOid(oid, lock as i32);
            }
            // Who has dropped it may have committed before the lock was had.
            let table = unguarded::try_relation_open(oid, no_lock);
            if table.is_null() {
                return None;
            }
            let key = versions::primary_key(table);
            if key == Oid::INVALID {
                unguarded::relation_close(table, no_lock);
                return None;
            }
            let index = unguarded::index_open(key, access_share);
            Some((Pair { table, index }, !at_once))
        }
    }
}

/// An open table, and where its columns are.
pub struct OpenTable<'s> {
    pub handle: Handle,
    pub columns: &'s ColumnNumbers,
}

/// What a look-up found.
pub enum IndexLookup<T> {
    Row(T),
    /// No row that the look-up may see, though some version of one may be there.
    NotSeen,
    /// Not even an entry in the index.
    NoEntry,
}

impl<T> IndexLookup<T> {
    pub fn row(self) -> Option<T> {
        match self {
            IndexLookup::Row(row) => Some(row),
            IndexLookup::NotSeen | IndexLookup::NoEntry => None,
        }
    }
}

impl OpenTable<'_> {
    pub fn table(&self) -> pg_sys::Relation {
        self.handle.pair.table
    }

    pub fn index(&self) -> pg_sys::Relation {
        self.handle.pair.index
    }

    /// Looks a row up by the primary key, with a snapshot of now, and gives it to `read`.
    pub fn fetch<T>(
        &self,
        key: &[Value<'_>],
        read: impl FnOnce(*mut pg_sys::TupleTableSlot) -> T,
    ) -> IndexLookup<T> {
        let Pair { table, index } = self.handle.pair;
        // SAFETY: the snapshot is active until everything that refers to it is gone; the scan is
        // ended before it, and the slot, which keeps its page pinned, after the row was read; the
        // keys name the primary key's columns in its order. The scan's steps are taken behind one
        // boundary, with nothing on the stack that would have to be dropped. An error leaves all of
        // it to the end of the (sub)transaction.
        unsafe {
            let (slot, found) = pg_sys::ffi::pg_guard_ffi_boundary(|| {
                // What an earlier part of the same statement has written is to be seen.
                unguarded::CommandCounterIncrement();
                unguarded::PushActiveSnapshot(unguarded::GetTransactionSnapshot());
                let slot = unguarded::table_slot_create(table, core::ptr::null_mut());
                let scan = Keys::of(key).begin(table, index, unguarded::GetActiveSnapshot());
                let found = look(scan, slot);
                unguarded::index_endscan(scan);
                (slot, found)
            });
            let answer = match found {
                IndexLookup::Row(()) => IndexLookup::Row(read(slot)),
                IndexLookup::NotSeen => IndexLookup::NotSeen,
                IndexLookup::NoEntry => IndexLookup::NoEntry,
            };
            pg_sys::ffi::pg_guard_ffi_boundary(|| {
                unguarded::ExecDropSingleTupleTableSlot(slot);
                unguarded::PopActiveSnapshot();
            });
            answer
        }
    }

    /// The same for many keys, with one snapshot and one scan.
    pub fn fetch_many<T>(
        &self,
        keys: &[KeyValues<'_>],
        read: impl Fn(*mut pg_sys::TupleTableSlot) -> T,
    ) -> Vec<IndexLookup<T>> {
        let Pair { table, index } = self.handle.pair;
        let Some(first) = keys.first() else {
            return vec![];
        };
        // SAFETY: as in `fetch`: each row is read before the scan goes on, and everything that refers to
        // the snapshot is gone before it.
        unsafe {
            let (slot, scan, mut scan_keys) = pg_sys::ffi::pg_guard_ffi_boundary(|| {
                unguarded::CommandCounterIncrement();
                unguarded::PushActiveSnapshot(unguarded::GetTransactionSnapshot());
                let slot = unguarded::table_slot_create(table, core::ptr::null_mut());
                let mut keys = Keys::of(first.values());
                let scan = keys.begin(table, index, unguarded::GetActiveSnapshot());
                (slot, scan, keys)
            });
            let fetch = |key: &KeyValues<'_>| {
                pg_sys::check_for_interrupts!();
                scan_keys.set(key.values());
                let found = pg_sys::ffi::pg_guard_ffi_boundary(|| {
                    scan_keys.rescan(scan);
                    look(scan, slot)
                });
                match found {
                    IndexLookup::Row(()) => IndexLookup::Row(read(slot)),
                    IndexLookup::NotSeen => IndexLookup::NotSeen,
                    IndexLookup::NoEntry => IndexLookup::NoEntry,
                }
            };
            let answer = keys.iter().map(fetch).collect();
            pg_sys::ffi::pg_guard_ffi_boundary(|| {
                unguarded::index_endscan(scan);
                unguarded::ExecDropSingleTupleTableSlot(slot);
                unguarded::PopActiveSnapshot();
            });
            answer
        }
    }

    /// The columns that a look-up reads, of a fetched row, copied.
    ///
    /// # Safety
    /// The slot holds a row of this table.
    pub unsafe fn read<'a>(
        &self,
        memory: Memory<'a>,
        slot: *mut pg_sys::TupleTableSlot,
    ) -> Row<'a> {
        // SAFETY: the columns' numbers and kinds were read from the catalog, and are not beyond
        // what is deformed here.
        unsafe {
            deform(slot, self.columns.last());
            self.columns
                .read
                .iter()
                .map(|&(number, kind)| {
                    let place = number as usize - 1;
                    if *(*slot).tts_isnull.add(place) {
                        Value::Null
                    } else {
                        memory.copied(kind, *(*slot).tts_values.add(place))
                    }
                })
                .collect()
        }
    }

    /// When a fetched record was made.
    ///
    /// # Safety
    /// The slot holds a row of this table, and the table is one of records.
    pub unsafe fn created_at(&self, slot: *mut pg_sys::TupleTableSlot) -> i64 {
        // SAFETY: the column's number was read from the catalog; it is a timestamp, and not null.
        unsafe {
            deform(slot, self.columns.created_at);
            let datum = *(*slot).tts_values.add(self.columns.created_at as usize - 1);
            datum.value() as i64
        }
    }

    /// Whether a row of `account` is still this account's.
    ///
    /// # Safety
    /// The slot holds a row of this table, and the table is `account`.
    pub unsafe fn is_account(&self, slot: *mut pg_sys::TupleTableSlot, account_id: i64) -> bool {
        // SAFETY: the column's number was read from the catalog.
        unsafe {
            let number = self.columns.key[0];
            deform(slot, number);
            (*(*slot).tts_values.add(number as usize - 1)).value() as i64 == account_id
        }
    }

    /// Whether a fetched row is in no index but the primary key's.
    ///
    /// # Safety
    /// The slot holds a row of this table.
    pub unsafe fn is_in_key_only(&self, slot: *mut pg_sys::TupleTableSlot) -> bool {
        // SAFETY: the column's number was read from the catalog.
        unsafe {
            self.columns.also_indexed.is_none_or(|number| {
                deform(slot, number);
                *(*slot).tts_isnull.add(number as usize - 1)
            })
        }
    }
}

/// Puts the row that a scan for a whole key finds into the slot.
///
/// # Safety
/// Called behind a boundary; the scan has just begun, and the slot is of its table.
unsafe fn look(scan: pg_sys::IndexScanDesc, slot: *mut pg_sys::TupleTableSlot) -> IndexLookup<()> {
    let forward = pg_sys::ScanDirection::ForwardScanDirection;
    // SAFETY: the caller's promise.
    unsafe {
        if unguarded::index_getnext_tid(scan, forward).is_null() {
            IndexLookup::NoEntry
        } else if unguarded::index_fetch_heap(scan, slot)
            || unguarded::index_getnext_slot(scan, forward, slot)
        {
            IndexLookup::Row(())
        } else {
            IndexLookup::NotSeen
        }
    }
}

/// Makes a row's columns readable up to this one.
///
/// # Safety
/// The slot holds a row, and has this column.
unsafe fn deform(slot: *mut pg_sys::TupleTableSlot, last: i16) {
    // SAFETY: the caller's promise.
    unsafe {
        if (*slot).tts_nvalid < last {
            pg_sys::slot_getsomeattrs_int(slot, i32::from(last));
        }
    }
}
