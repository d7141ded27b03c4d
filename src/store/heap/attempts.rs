//! Direct access for attempts: their records, their history and the provider secret.

use crate::error::Result;
use crate::identity::{Identity, RecordTable};
use crate::pg::{durability, random, transaction};
use crate::record::{self, AttemptDetails, AttemptRecord, HistoryEntry, RecordResult};
use crate::store::heap::eligibility::{pairs, TableState};
use crate::store::heap::relation::{self, IndexLookup, OpenTable};
use crate::store::heap::write::{self, UpdateResult};
use crate::store::installation::TableRef;
use crate::store::{Deadline, NewRecord, Store};
use crate::value::Value;
use core::cell::Cell;
use pgrx::pg_sys::{self, TupleTableSlot};

const TABLE: RecordTable = RecordTable::Requests;

impl<'a> Store<'a> {
    /// Reads a record including its attempt columns. Uses the same kind of snapshot as [`Store::find`].
    pub fn find_attempt(&self, identity: Identity<'a>) -> Result<Option<AttemptRecord<'a>>> {
        let heap = &self.heap;
        heap.attempt.set(None);
        heap.is_uncontended.set(false);
        let Some(open) = self.open_record(TABLE, pg_sys::AccessShareLock) else {
            return self.find_attempt_by_sql(identity);
        };
        // SAFETY: the slot holds a row of this heap table, and the columns are this table's.
        let found = open.fetch(identity.key().values(), |slot| unsafe {
            heap.attempt.set(Some((*slot).tts_tid));
            heap.is_uncontended.set(!relation::has_xmax(slot));
            let mut row = relation::read(self.memory, slot, &open.columns.read_attempt);
            row.push(Value::Bigint(durability::xmin(slot).into()));
            row
        });
        heap.is_free.set(matches!(found, IndexLookup::NoEntry));
        if heap.is_free.get() {
            heap.is_uncontended.set(true);
        }
        found.row().map(|row| self.read_attempt(&row)).transpose()
    }

    /// Whether another transaction is inserting or changing the record that [`Store::find_attempt`] has just looked up.
    /// A concurrent change that starts later is detected when this call writes the record.
    pub fn is_being_changed(&self, identity: Identity<'a>) -> Result<bool> {
        Ok(!self.heap.is_uncontended.take() && self.holder(identity)?.transaction().is_some())
    }

    /// Inserts the record of a first attempt and returns its `created_at`, or `None` if the key is taken.
    pub fn reserve_attempt(
        &self,
        new: &NewRecord<'_, 'a>,
        details: &AttemptDetails<'a>,
    ) -> Result<Option<i64>> {
        transaction::prevent_if_read_only(c"INSERT");
        let Some(open) = self.open_record(TABLE, pg_sys::RowExclusiveLock) else {
            return self.reserve_attempt_by_sql(new, details);
        };
        let created_at = transaction::clock();
        let mut row = open.columns.of_new(new, created_at);
        row.extend(pairs(&open.columns.attempt, &self.attempt_values(details)));
        let inserted = if new.deadline.is_bounded() {
            write::insert_at_once(&open, &row)
        } else {
            write::insert(&open, &row, self.heap.is_free.take())
        };
        Ok(inserted.place.map(|_| created_at))
    }

    /// Updates the row version that `found` was read from, after waiting for a transaction that has locked it.
    /// Returns false if that version has been updated or deleted.
    pub fn change_attempt(
        &self,
        identity: Identity<'a>,
        found: &AttemptRecord<'a>,
        result: &RecordResult<'a>,
        details: &AttemptDetails<'a>,
        deadline: Deadline,
    ) -> Result<bool> {
        transaction::prevent_if_read_only(c"UPDATE");
        let too_long = || Self::too_long(identity.operation());
        let change = || {
            // Discard the TID if the table may have changed since the lookup. A trigger on another table may have
            // rewritten `idempotency_record` in the meantime, which changes every TID.
            let tid = self
                .heap
                .attempt
                .take()
                .filter(|_| self.installation.is_current());
            let open = tid.and_then(|_| self.open_record(TABLE, pg_sys::RowExclusiveLock));
            let Some((tid, open)) = tid.zip(open) else {
                return self.change_attempt_by_sql(identity, found, result, details);
            };
            let mut row = open
                .columns
                .of_result(&record::result_columns(TABLE, result));
            row.extend(pairs(&open.columns.attempt, &self.attempt_values(details)));
            // SAFETY: the slot holds a row of this heap table, which is locked for writing.
            let update = |slot: *mut TupleTableSlot| unsafe {
                // Compare xmin, because the row version may have been pruned and its TID reused by a later transaction.
                durability::xmin(slot) == found.xmin
                    && write::update(&open, &mut (*slot).tts_tid, slot, &row) == UpdateResult::Done
            };
            Ok(write::fetch_version(&open, &tid, update).unwrap_or(false))
        };
        Self::until(deadline, change, too_long)
    }

    /// Returns the attempt history of a key, oldest entry first.
    pub fn history(&self, identity: Identity<'a>) -> Result<Vec<HistoryEntry<'a>>> {
        // A new key has no history, and one index probe confirms that without running a statement.
        let is_empty = self
            .open_auxiliary(self.installation.history()?, pg_sys::AccessShareLock)
            .is_some_and(|open| open.fetch(identity.key().values(), |_| ()).row().is_none());
        if is_empty {
            return Ok(Vec::new());
        }
        self.history_by_sql(identity)
    }

    /// Appends an entry to the history of a key.
    pub fn add_history(&self, identity: Identity<'a>, entry: &HistoryEntry<'a>) -> Result<()> {
        transaction::prevent_if_read_only(c"INSERT");
        let values = self.history_values(entry);
        let history = self.installation.history()?;
        let Some(open) = self.open_auxiliary(history, pg_sys::RowExclusiveLock) else {
            return self.add_history_by_sql(identity, &values);
        };
        let entry_id = Value::Uuid(self.memory.uuid(random::uuid()));
        let key = [identity.key().values(), &[entry_id]].concat();
        let row = pairs(&open.columns.key, &key).chain(pairs(&open.columns.result, &values));
        write::insert_unique(&open, &row.collect::<Vec<_>>());
        Ok(())
    }

    /// Returns the secret from which provider keys are derived, and creates it at first use. The secret is not cached:
    /// deleting its row sends no cache invalidation, yet must take effect immediately.
    pub fn secret(&self, deadline: Deadline) -> Result<[u8; 16]> {
        let row = self
            .open_auxiliary(self.installation.secret()?, pg_sys::AccessShareLock)
            .and_then(|open| {
                // SAFETY: the slot holds a row of this table.
                open.fetch(&[], |slot| unsafe { open.read(self.memory, slot) })
                    .row()
            });
        match row.as_deref() {
            Some([Value::Uuid(secret)]) => Ok(**secret),
            _ => self.secret_by_sql(deadline),
        }
    }

    /// Opens the attempt history or provider secret table, if this call uses direct access and the table is eligible.
    fn open_auxiliary(&self, table: TableRef, lock: u32) -> Option<OpenTable<'_>> {
        if self.heap.given_up.get() {
            return None;
        }
        let TableState::AsInstalled(columns) = self.heap.states.auxiliary(table) else {
            return None;
        };
        self.open_table(&Cell::new(None), table, columns, lock)
    }
}
