//! Inserts many rows as COPY does, with one WAL record for each page.

use crate::pg::unguarded;
use crate::store::heap::relation::OpenTable;
use crate::store::heap::write::{insert_index_entry, set_columns};
use crate::store::late_commit;
use crate::value::Value;
use core::ptr::null_mut;
use pgrx::pg_sys::{self, IndexUniqueCheck, TupleTableSlot};

/// The number of rows in one call of the access method. They fill several pages.
const CHUNK: usize = 256;

/// Inserts rows without waiting for their keys. Returns false if another row might have one of the keys. The index then
/// has a second entry for that key, so the caller must roll back.
///
/// # Safety
/// The table is locked for writing. Each row [fits](super::ColumnValues) it, and has no `lease_until`, so that only
/// the primary key needs an entry.
pub unsafe fn insert<'a>(
    open: &OpenTable<'_>,
    mut rows: impl Iterator<Item = Vec<(i16, Value<'a>)>>,
) -> bool {
    late_commit::note_write();
    let mut slots = Vec::with_capacity(CHUNK);
    // SAFETY: the caller guarantees the lock and the rows. The guarded closures own nothing that needs dropping; after
    // an error, the abort frees the slots.
    unsafe {
        pg_sys::LockRelationOid((*open.index()).rd_id, pg_sys::RowExclusiveLock as i32);
        let is_inserted = loop {
            pgrx::check_for_interrupts();
            let chunk: Vec<_> = rows.by_ref().take(CHUNK).collect();
            if chunk.is_empty() {
                break true;
            }
            if !pg_sys::ffi::pg_guard_ffi_boundary(|| insert_chunk(open, &chunk, &mut slots)) {
                break false;
            }
        };
        pg_sys::ffi::pg_guard_ffi_boundary(|| {
            for &slot in &slots {
                unguarded::ExecDropSingleTupleTableSlot(slot);
            }
            unguarded::CommandCounterIncrement();
        });
        is_inserted
    }
}

/// Inserts up to [`CHUNK`] rows, for which it reuses and extends `slots`.
///
/// # Safety
/// As for [`insert`]. Called inside `pg_guard_ffi_boundary`, with the index locked for writing.
unsafe fn insert_chunk(
    open: &OpenTable<'_>,
    rows: &[Vec<(i16, Value<'_>)>],
    slots: &mut Vec<*mut TupleTableSlot>,
) -> bool {
    let (table, index, key) = (open.table(), open.index(), &open.columns.key);
    // SAFETY: the caller guarantees the error boundary, the locks and the rows. The slots have the table's descriptor.
    unsafe {
        let Some(multi_insert) = (*(*table).rd_tableam).multi_insert else {
            return false; // Not reached: a heap table has the callback.
        };
        while slots.len() < rows.len() {
            slots.push(unguarded::table_slot_create(table, null_mut()));
        }
        let slots = &mut slots[..rows.len()];
        for (&slot, columns) in slots.iter().zip(rows) {
            if let Some(clear) = (*(*slot).tts_ops).clear {
                clear(slot);
            }
            let count = (*(*table).rd_att).natts as usize;
            core::slice::from_raw_parts_mut((*slot).tts_isnull, count).fill(true);
            set_columns(slot, columns);
            unguarded::ExecStoreVirtualTuple(slot);
        }
        let (count, command) = (slots.len() as i32, unguarded::GetCurrentCommandId(true));
        // No insert options (0), and no bulk insert state (null).
        multi_insert(table, slots.as_mut_ptr(), count, command, 0, null_mut());
        let last_key_column = key.iter().copied().max().unwrap_or(0);
        slots.iter().all(|&slot| {
            // Forming the tuple has discarded the slot's values.
            if (*slot).tts_nvalid < last_key_column {
                unguarded::slot_getsomeattrs_int(slot, last_key_column.into());
            }
            let (check, is_unchanged) = (IndexUniqueCheck::UNIQUE_CHECK_PARTIAL, false);
            insert_index_entry(table, index, key, slot, check, is_unchanged)
        })
    }
}
