//! Finds a key's holder, the open transaction that is writing its row, with a dirty snapshot and without waiting.

use crate::pg::{compat, unguarded, values};
use crate::value::{Column, ColumnType, Value};
use pgrx::pg_sys::{self, Oid, TransactionId};
use std::ffi::CString;

/// The result of probing an index for the transaction that holds a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Holder {
    /// The probe is inconclusive: the primary key is not the one that the extension created, or its index entries led
    /// to no row, which can happen during a concurrent update. The caller can proceed to insert the key, because the
    /// insert still detects a conflicting transaction.
    Unknown,
    /// The key has no entry in the index.
    NoEntry,
    /// The row with this key exists, and no other open transaction has inserted, updated or deleted it.
    RowExists,
    /// A transaction that has inserted or deleted the record and has not ended.
    Transaction(TransactionId),
    /// A transaction that is inserting the record speculatively, as ON CONFLICT does, with the token of that insertion.
    Speculative(TransactionId, u32),
}

impl Holder {
    pub fn transaction(self) -> Option<TransactionId> {
        match self {
            Holder::Unknown | Holder::NoEntry | Holder::RowExists => None,
            Holder::Transaction(transaction) | Holder::Speculative(transaction, _) => {
                Some(transaction)
            }
        }
    }
}

/// Finds the open transaction, if any, that is writing the row of `table` with a given primary key. Does not wait.
/// `columns` are the primary key's columns, and `key_values` holds their values.
pub fn holder(table: Oid, columns: &[Column], key_values: &[Value<'_>]) -> Holder {
    probe_table(table, columns, key_values, None).0
}

/// Like [`holder`], but if an open transaction has inserted the row, also returns the row's value in the column
/// `created_at`. That value is `None` if it is NULL, or if the column is missing or is no longer a `timestamptz`.
pub fn holder_and_created_at(
    table: Oid,
    columns: &[Column],
    key_values: &[Value<'_>],
    created_at: &Column,
) -> (Holder, Option<i64>) {
    let number = CString::new(created_at.name).map_or(0, |name| {
        // SAFETY: the name is NUL-terminated, and a missing column yields 0.
        unsafe { pg_sys::get_attnum(table, name.as_ptr()) }
    });
    // SAFETY: `get_atttype` is called only for an attribute number that exists.
    let is_timestamp = number > 0
        && unsafe { pg_sys::get_atttype(table, number) } == values::type_of(ColumnType::Timestamp);
    probe_table(table, columns, key_values, is_timestamp.then_some(number))
}

/// Returns the top-level transaction of a subtransaction. The caller must have seen `transaction` running during the
/// current statement, because `pg_subtrans` is truncated for older transactions.
pub fn topmost(transaction: TransactionId) -> TransactionId {
    // SAFETY: the ID was running during this statement, and `pg_subtrans` covers every transaction that is that recent.
    unsafe { pg_sys::SubTransGetTopmostTransaction(transaction) }
}

/// Finds the holder of a key through the primary key index. If `time_attnum` is the attribute number of a
/// `timestamptz` column and the row found is an uncommitted insert, also returns the value of that column.
fn probe_table(
    table: Oid,
    columns: &[Column],
    key_values: &[Value<'_>],
    time_attnum: Option<i16>,
) -> (Holder, Option<i64>) {
    const UNKNOWN: (Holder, Option<i64>) = (Holder::Unknown, None);
    // SAFETY: the index and the table are closed below, or by the abort of the (sub)transaction. `scan_dirty` runs only
    // after `has_key_columns` has checked that the index has the expected columns and types.
    unsafe {
        let heap = pg_sys::try_relation_open(table, pg_sys::AccessShareLock as i32);
        if heap.is_null() {
            return UNKNOWN;
        }
        // The index of a partitioned table has no entries, so only a plain table can be probed.
        let is_plain = (*(*heap).rd_rel).relkind as u8 == pg_sys::RELKIND_RELATION;
        let index_oid = if is_plain {
            pg_sys::ffi::pg_guard_ffi_boundary(|| compat::primary_key(heap))
        } else {
            Oid::INVALID
        };
        let result = if index_oid == Oid::INVALID {
            UNKNOWN
        } else {
            let index = pg_sys::index_open(index_oid, pg_sys::AccessShareLock as i32);
            let result = if has_key_columns(index, table, columns) {
                scan_dirty(heap, index, key_values, time_attnum)
            } else {
                UNKNOWN
            };
            // Release the index lock now to avoid a deadlock. A REINDEX that waits for this index already holds a lock
            // on the table, which would block this call's next write.
            pg_sys::index_close(index, pg_sys::AccessShareLock as i32);
            result
        };
        pg_sys::relation_close(heap, pg_sys::NoLock as i32);
        result
    }
}

/// Whether an index has exactly these columns, in this order, with these types, and with the collation "C" for text.
///
/// # Safety
/// `index` is an open index of `table`.
unsafe fn has_key_columns(index: pg_sys::Relation, table: Oid, columns: &[Column]) -> bool {
    // SAFETY: the index is open, and each of its arrays has an element per key column.
    unsafe {
        let form = (*index).rd_index;
        (*form).indnkeyatts as usize == columns.len()
            && (*form).indnatts == (*form).indnkeyatts
            && columns.iter().enumerate().all(|(position, column)| {
                let Ok(name) = CString::new(column.name) else {
                    return false;
                };
                let collation = if column.kind == ColumnType::Text {
                    pg_sys::C_COLLATION_OID
                } else {
                    Oid::INVALID
                };
                (*form).indkey.values.as_slice(columns.len())[position]
                    == pg_sys::get_attnum(table, name.as_ptr())
                    && *(*index).rd_opcintype.add(position) == values::type_of(column.kind)
                    && *(*index).rd_indcollation.add(position) == collation
            })
    }
}

/// Scans the primary key index for `key_values` with a dirty snapshot, which also sees uncommitted rows. Returns the
/// key's state and, if the row found is an uncommitted insert, the value of the row's column `time_attnum`.
///
/// # Safety
/// `index` is the primary key of `heap`, and both are open. `key_values` matches the types of the key columns.
/// `time_attnum` is the attribute number of a `timestamptz` column of the table.
unsafe fn scan_dirty(
    heap: pg_sys::Relation,
    index: pg_sys::Relation,
    key_values: &[Value<'_>],
    time_attnum: Option<i16>,
) -> (Holder, Option<i64>) {
    // SAFETY: the caller guarantees open relations and matching types; the snapshot outlives the scan, and a dirty
    // snapshot needs only its type set. The closure owns nothing that needs dropping.
    unsafe {
        pg_sys::ffi::pg_guard_ffi_boundary(|| {
            let mut keys = ScanKeys::new(key_values);
            let mut dirty = pg_sys::SnapshotData {
                snapshot_type: pg_sys::SnapshotType::SNAPSHOT_DIRTY,
                ..Default::default()
            };
            let slot = unguarded::table_slot_create(heap, core::ptr::null_mut());
            let scan = keys.begin(heap, index, &mut dirty);
            let forward = pg_sys::ScanDirection::ForwardScanDirection;
            // Fetch the first entry separately from its row, to distinguish `NoEntry` from an entry without a row.
            let has_entry = !unguarded::index_getnext_tid(scan, forward).is_null();
            let mut holder = if has_entry {
                Holder::Unknown
            } else {
                Holder::NoEntry
            };
            let mut created_at = None;
            let mut has_row = has_entry
                && (unguarded::index_fetch_heap(scan, slot)
                    || unguarded::index_getnext_slot(scan, forward, slot));
            while has_row {
                // The visibility check sets `dirty.xmin` and `dirty.xmax` to the running transactions that are
                // inserting and deleting the tuple.
                holder = match (dirty.xmin, dirty.xmax) {
                    (pg_sys::InvalidTransactionId, pg_sys::InvalidTransactionId) => {
                        Holder::RowExists
                    }
                    (pg_sys::InvalidTransactionId, deleter) => Holder::Transaction(deleter),
                    (inserter, _) if dirty.speculativeToken != 0 => {
                        Holder::Speculative(inserter, dirty.speculativeToken)
                    }
                    (inserter, _) => Holder::Transaction(inserter),
                };
                let is_being_inserted = dirty.xmin != pg_sys::InvalidTransactionId;
                if let Some(number) = time_attnum.filter(|_| is_being_inserted) {
                    let position = number as usize - 1;
                    unguarded::slot_getsomeattrs_int(slot, i32::from(number));
                    created_at = (!*(*slot).tts_isnull.add(position))
                        .then(|| (*(*slot).tts_values.add(position)).value() as i64);
                }
                // Stop at the first holder. After a row without one, continue, because another version may have one.
                has_row = holder.transaction().is_none()
                    && unguarded::index_getnext_slot(scan, forward, slot);
            }
            unguarded::index_endscan(scan);
            unguarded::ExecDropSingleTupleTableSlot(slot);
            (holder, created_at)
        })
    }
}

/// The maximum number of columns in a record table's primary key.
pub const MAX_KEY_COLUMNS: usize = 3;

/// Scan keys for a primary key. ScanKeyInit sets the collation "C", which the key columns also use.
pub struct ScanKeys {
    keys: [pg_sys::ScanKeyData; MAX_KEY_COLUMNS],
    count: i32,
}

impl ScanKeys {
    /// Builds an equality scan key for each column of a primary key, whose values are `text`, `uuid` or `bigint`.
    ///
    /// # Safety
    /// Called inside `pg_guard_ffi_boundary`; the `key_values` outlive the scan.
    pub unsafe fn new(key_values: &[Value<'_>]) -> Self {
        let mut keys = [pg_sys::ScanKeyData::default(); MAX_KEY_COLUMNS];
        let mut count = 0;
        for (key, value) in keys.iter_mut().zip(key_values) {
            count += 1;
            let equality = match value {
                Value::Text(_) => pg_sys::F_TEXTEQ,
                Value::Uuid(_) => pg_sys::F_UUID_EQ,
                _ => pg_sys::F_INT8EQ,
            };
            // SAFETY: `key` is valid for writing, and `equality` is the built-in function for the value's type.
            unsafe {
                unguarded::ScanKeyInit(
                    key,
                    count, // The index column's number, which starts at 1.
                    pg_sys::BTEqualStrategyNumber as u16,
                    Oid::from(equality),
                    values::datum(*value).unwrap_or(pg_sys::Datum::null()),
                );
            }
        }
        ScanKeys {
            keys,
            count: i32::from(count),
        }
    }

    /// Replaces the values to search for. They must have the same types as the previous values.
    pub fn set(&mut self, key_values: &[Value<'_>]) {
        for (key, value) in self.keys.iter_mut().zip(key_values) {
            key.sk_argument = values::datum(*value).unwrap_or(pg_sys::Datum::null());
        }
    }

    /// Restarts a scan with the current keys.
    ///
    /// # Safety
    /// Called inside `pg_guard_ffi_boundary`; `scan` was started by [`ScanKeys::begin`] on the same table.
    pub unsafe fn rescan(&mut self, scan: pg_sys::IndexScanDesc) {
        let (keys, no_order_keys) = (self.keys.as_mut_ptr(), core::ptr::null_mut());
        // SAFETY: the caller guarantees an error boundary, and a scan that was begun with the same number of keys.
        unsafe { unguarded::index_rescan(scan, keys, self.count, no_order_keys, 0) };
    }

    /// Begins a scan, which copies the keys.
    ///
    /// # Safety
    /// Called inside `pg_guard_ffi_boundary`; both relations are open and locked, and `snapshot` outlives the scan.
    pub unsafe fn begin(
        &mut self,
        table: pg_sys::Relation,
        index: pg_sys::Relation,
        snapshot: pg_sys::Snapshot,
    ) -> pg_sys::IndexScanDesc {
        // SAFETY: the caller guarantees an error boundary, open and locked relations, and a snapshot that stays valid.
        unsafe {
            let scan = compat::index_beginscan(table, index, snapshot, self.count);
            self.rescan(scan);
            scan
        }
    }
}
