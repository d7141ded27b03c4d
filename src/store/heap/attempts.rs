//! Direct access for attempts: their records, their history and the provider secret.
//!
//! Above READ COMMITTED, attempts use SQL, because they must also read with the latest snapshot.

use crate::error::Result;
use crate::identity::{Identity, RecordTable};
use crate::pg::{durability, random, transaction};
use crate::record::{self, RecordResult};
use crate::store::NewRecord;
use crate::store::heap::eligibility::{TableState, numbered};
use crate::store::heap::lookup::Scan;
use crate::store::heap::relation::{self, OpenTable};
use crate::store::heap::write::{self, UpdateResult};
use crate::store::heap::{Direct, HeapAccess, IndexLookup, row_version};
use crate::store::installation::TableRef;
use crate::value::{Row, Value};
use core::cell::Cell;
use pgrx::pg_sys::{self, TupleTableSlot};

const TABLE: RecordTable = RecordTable::Requests;

impl<'a> HeapAccess<'a> {
    /// Reads the row of a record, including its attempt columns and, as the last column, its `xmin`. Remembers its TID
    /// for `change_attempt`, and whether there was any sign of a concurrent writer for `take_uncontended`.
    pub fn find_attempt(&self, identity: Identity<'a>) -> Direct<IndexLookup<Row<'a>>> {
        self.attempt_tid.set(None);
        self.is_uncontended.set(false);
        let Some(open) = self.open_attempts(pg_sys::AccessShareLock) else {
            return Direct::NeedsSql;
        };
        // SAFETY: the slot holds a row of this heap table, and the columns are this table's.
        let found = open.lookup(identity.key().values(), Scan::ToFirstRow, |slot| unsafe {
            self.attempt_tid.set(Some((*slot).tts_tid));
            self.is_uncontended.set(!relation::has_xmax(slot));
            let mut row = relation::read(self.memory, slot, &open.columns.read_attempt);
            row.push(Value::Bigint(durability::xmin(slot).into()));
            row
        });
        if matches!(found, Direct::Done(IndexLookup::NoEntry)) {
            self.is_uncontended.set(true);
        }
        found
    }

    /// Whether [`HeapAccess::find_attempt`] saw no sign of a concurrent writer. Clears the flag, which soon goes stale.
    pub fn take_uncontended(&self) -> bool {
        self.is_uncontended.take()
    }

    /// Inserts a record with the attempt columns `attempt`, and returns its `created_at`, or `None` if the key is
    /// taken. With a finite deadline, it never waits, so an uncommitted insert of the key also counts as taken.
    /// `was_absent` is whether the key had no index entry at the last lookup.
    pub fn reserve_attempt(
        &self,
        new: &NewRecord<'_, 'a>,
        attempt: &[Value<'a>],
        was_absent: bool,
    ) -> Direct<Option<i64>> {
        let Some(open) = self.open_attempts(pg_sys::RowExclusiveLock) else {
            return Direct::NeedsSql;
        };
        let created_at = transaction::clock();
        let mut row = open.columns.record_values(new, created_at);
        row.extend(numbered(&open.columns.attempt, attempt));
        // SAFETY: the table is locked for writing, and `row` pairs its attribute numbers with values in layout order.
        let result = unsafe {
            if new.deadline.is_finite() {
                write::insert_nowait(&open, &row)
            } else {
                write::insert(&open, &row, was_absent)
            }
        };
        Direct::Done(result.is_inserted.then_some(created_at))
    }

    /// Updates the row version that [`HeapAccess::find_attempt`] has read, which had this `xmin`. Returns false if that
    /// version has been updated or deleted.
    pub fn change_attempt(
        &self,
        xmin: u32,
        result: &RecordResult<'a>,
        attempt: &[Value<'a>],
    ) -> Direct<bool> {
        // Discard the TID if the table may have changed since the lookup. A trigger on another table may have rewritten
        // `idempotency_record` in the meantime, which changes every TID.
        let tid = self.attempt_tid.take();
        let Some(tid) = tid.filter(|_| self.installation.is_current()) else {
            return Direct::NeedsSql;
        };
        let Some(open) = self.open_attempts(pg_sys::RowExclusiveLock) else {
            return Direct::NeedsSql;
        };
        let mut row = open
            .columns
            .result_values(&record::result_columns(TABLE, result));
        row.extend(numbered(&open.columns.attempt, attempt));
        // SAFETY: the slot holds a row of this heap table, which is locked for writing.
        let update = |slot: *mut TupleTableSlot| unsafe {
            // Compare xmin, because the row version may have been pruned and its TID reused by a later transaction.
            durability::xmin(slot) == xmin
                && write::update(&open, &mut (*slot).tts_tid, slot, &row) == UpdateResult::Done
        };
        // SAFETY: `find_attempt` read `tid` from this table and kept its lock. A rewrite was ruled out above.
        let updated = unsafe { row_version::fetch_version(&open, &tid, update) };
        Direct::Done(updated.unwrap_or(false))
    }

    /// Whether a key has a history entry.
    pub fn has_history(&self, identity: Identity<'a>) -> Result<Direct<bool>> {
        let open = self.open_auxiliary(self.installation.history()?, pg_sys::AccessShareLock);
        Ok(open.map_or(Direct::NeedsSql, |open| {
            let found = open.lookup(identity.key().values(), Scan::ToFirstRow, |_| ());
            found.map(|found| found.row().is_some())
        }))
    }

    /// Inserts a history row with a random `entry_id`. `values` are its non-key columns (`columns.result`).
    pub fn add_history(&self, identity: Identity<'a>, values: &[Value<'a>]) -> Result<Direct<()>> {
        let history = self.installation.history()?;
        let Some(open) = self.open_auxiliary(history, pg_sys::RowExclusiveLock) else {
            return Ok(Direct::NeedsSql);
        };
        let entry_id = Value::Uuid(self.memory.uuid(random::uuid()));
        let key = [identity.key().values(), &[entry_id]].concat();
        let row = numbered(&open.columns.key, &key).chain(numbered(&open.columns.result, values));
        // SAFETY: the table is locked for writing, and `row` pairs its attribute numbers with values in layout order.
        unsafe { write::insert_unique(&open, &row.collect::<Vec<_>>()) };
        Ok(Direct::Done(()))
    }

    /// Reads the HMAC secret for provider keys, its table's only row. Returns `NeedsSql` if SQL must read or create it.
    pub fn hmac_secret(&self) -> Result<Direct<[u8; 16]>> {
        let open = self.open_auxiliary(self.installation.secret_table()?, pg_sys::AccessShareLock);
        let found = open.map(|open| {
            // SAFETY: the slot holds a row of this table.
            open.lookup(&[], Scan::ToFirstRow, |slot| unsafe {
                open.read(self.memory, slot)
            })
        });
        let Some(Direct::Done(IndexLookup::Row(row))) = found else {
            return Ok(Direct::NeedsSql);
        };
        Ok(match row[..] {
            [Value::Uuid(secret)] => Direct::Done(*secret),
            _ => Direct::NeedsSql,
        })
    }

    /// Opens `idempotency_record`. Returns `None` if the caller must use SQL, as it always must above READ COMMITTED.
    fn open_attempts(&self, lock: u32) -> Option<OpenTable<'_>> {
        if transaction::uses_xact_snapshot() {
            return None;
        }
        self.open_record(TABLE, lock)
    }

    /// Opens the attempt history or provider secret table, if this call uses direct access and the table is eligible.
    fn open_auxiliary(&self, table: TableRef, lock: u32) -> Option<OpenTable<'_>> {
        if self.must_use_sql.get() || transaction::uses_xact_snapshot() {
            return None;
        }
        let TableState::Original(columns) = self.states.auxiliary(table) else {
            return None;
        };
        self.open_table(&Cell::new(None), table, columns, lock) // These tables keep no handle.
    }
}
