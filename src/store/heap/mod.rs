//! The direct access path: the table access method and the primary key index, without the executor.
//!
//! It is used only where it is equivalent to SQL. If a table turns out to have changed, the rest of the call uses SQL.
//! A "guarded closure" in this module is one passed to `pg_guard_ffi_boundary`: a PostgreSQL error jumps out of it
//! without running destructors.

use crate::error::Result;
use crate::identity::{Identity, RecordTable};
use crate::pg::{durability, transaction};
use crate::record::{self, Record, RecordResult, RecordState};
use crate::store::heap::account::SeenAccount;
use crate::store::heap::eligibility::{ColumnNumbers, TableState, TableStates};
use crate::store::heap::relation::{Handle, IndexLookup, OpenTable};
use crate::store::heap::write::UpdateResult;
use crate::store::installation::{Installation, TableRef};
use crate::store::layout;
use crate::store::spi;
use crate::store::{Deadline, NewRecord, Store};
use crate::value::{ColumnType, Value};
use core::cell::{Cell, RefCell};
use pgrx::pg_sys::{self, ItemPointerData, TupleTableSlot};
use std::rc::Rc;

pub mod access_path;
mod account;
mod attempts;
mod eligibility;
mod messages;
mod relation;
mod write;

/// The state of direct table access during one call.
pub struct HeapAccess<'a> {
    states: Rc<TableStates>,
    /// The record table that the call uses.
    pub table: Option<RecordTable>,
    /// Whether the rest of the call must use SQL, because direct access was ruled out at the start or a table has
    /// changed since.
    given_up: Cell<bool>,
    /// The row of `account` that this call read last. It is cleared after any wait, because the row's TID may have been
    /// reused meanwhile.
    seen: Cell<Option<SeenAccount>>,
    /// Whether the call's key had no index entry at the last lookup.
    pub is_free: Cell<bool>,
    /// The sorted message IDs of the current batch that had no index entry at the last lookup.
    are_free: RefCell<Vec<&'a [u8]>>,
    /// The TID of the record that the call has inserted.
    inserted: Cell<Option<ItemPointerData>>,
    /// The TID of the attempt record that this call read last.
    attempt: Cell<Option<ItemPointerData>>,
    /// Whether [`Store::find_attempt`] last found either no index entry or a row without `xmax`, and so no sign of a
    /// concurrent writer.
    is_uncontended: Cell<bool>,
    /// Handles of the record table and of `account`, kept open between the steps of a call to avoid reopening them.
    record: Cell<Option<Handle>>,
    account: Cell<Option<Handle>>,
}

impl HeapAccess<'_> {
    /// Creates the state for a call that uses only the SQL access path.
    pub fn none(installation: &Installation) -> Self {
        HeapAccess {
            states: TableStates::of(installation),
            table: None,
            given_up: Cell::new(true),
            seen: Cell::new(None),
            is_free: Cell::new(false),
            are_free: RefCell::default(),
            inserted: Cell::new(None),
            attempt: Cell::new(None),
            is_uncontended: Cell::new(false),
            record: Cell::new(None),
            account: Cell::new(None),
        }
    }

    /// Creates the state for a call on a record table. Direct access is enabled if the session and the tables are
    /// eligible.
    pub fn to(installation: &Installation, table: RecordTable) -> Result<Self> {
        let access = HeapAccess::none(installation);
        let is_direct =
            access_path::obstacle().is_none() && access.are_as_installed(installation, table)?;
        access_path::set_last(is_direct);
        Ok(HeapAccess {
            table: Some(table),
            given_up: Cell::new(!is_direct),
            ..access
        })
    }

    /// Whether a record table still has its installed definition, and so does `account` if the record table references
    /// it.
    pub fn are_as_installed(
        &self,
        installation: &Installation,
        table: RecordTable,
    ) -> Result<bool> {
        let as_installed = |state: &TableState| matches!(state, TableState::AsInstalled(_));
        Ok(as_installed(self.states.record(installation, table)?)
            && (layout::of(table).account_key.is_none()
                || as_installed(self.states.account(installation)?)))
    }

    /// Whether an index lookup in a record table finds the same rows as SQL.
    pub fn is_plain(&self, installation: &Installation, table: RecordTable) -> bool {
        let state = self.states.record(installation, table);
        state.is_ok_and(|state| !matches!(state, TableState::Altered(_)))
    }

    /// Whether the call's record table references `account`.
    fn is_over_account(&self) -> bool {
        self.table
            .is_some_and(|table| layout::of(table).account_key.is_some())
    }
}

impl<'a> Store<'a> {
    /// Locks and opens a table, reusing the handle in `place` if there is one. If the table is no longer eligible for
    /// direct access, returns `None` and switches the rest of the call to SQL.
    fn open_table<'s>(
        &self,
        place: &Cell<Option<Handle>>,
        relation: TableRef,
        columns: &'s ColumnNumbers,
        lock: u32,
    ) -> Option<OpenTable<'s>> {
        if self.heap.given_up.get() {
            return None;
        }
        let opened = Handle::open(relation.oid, lock, place.take());
        if opened.as_ref().is_none_or(|opened| opened.waited) {
            self.heap.seen.set(None);
        }
        match opened {
            // Check the table only after locking it, because acquiring the lock processes the cache invalidations from
            // concurrent DDL.
            Some(opened) if self.is_unchanged(relation, columns) => Some(OpenTable {
                handle: opened.handle,
                columns,
            }),
            _ => {
                self.heap.given_up.set(true);
                self.close();
                None
            }
        }
    }

    /// Whether a table is still eligible for direct access and has the same attribute numbers. The caller must have
    /// locked it.
    fn is_unchanged(&self, relation: TableRef, columns: &ColumnNumbers) -> bool {
        let installation = self.installation();
        installation.is_current()
            || installation.is_still(relation)
                && matches!(eligibility::read(relation), TableState::AsInstalled(found) if found == *columns)
    }

    fn open_record(&self, table: RecordTable, lock: u32) -> Option<OpenTable<'_>> {
        let installation = self.installation();
        let Ok(TableState::AsInstalled(columns)) = self.heap.states.record(installation, table)
        else {
            return None;
        };
        let relation = installation.record_table(table).ok()?;
        self.open_table(&self.heap.record, relation, columns, lock)
    }

    fn open_account(&self, lock: u32) -> Option<OpenTable<'_>> {
        let installation = self.installation();
        let Ok(TableState::AsInstalled(columns)) = self.heap.states.account(installation) else {
            return None;
        };
        let relation = installation.account().ok()?;
        self.open_table(&self.heap.account, relation, columns, lock)
    }

    /// Closes a record table after a write, because the application's effect may run next, and DDL in the effect would
    /// fail on an open table. The record tables of debits and credits stay open, because those calls run no application
    /// effect.
    fn release(&self, table: RecordTable, open: OpenTable<'_>) {
        if layout::of(table).account_key.is_some() {
            self.heap.record.set(Some(open.handle));
        }
    }

    /// Closes the tables that this call has kept open. This releases the lock on the index of any table that was opened
    /// only for reading.
    pub fn close(&self) {
        relation::close([self.heap.record.take(), self.heap.account.take()]);
    }

    /// Stores `result` in the record at TID `place`, or in the record with the given key if `place` is `None`. Returns
    /// the record's `created_at`, or `None` if no row was updated and the caller must fall back to SQL.
    fn change(
        &self,
        identity: Identity<'a>,
        place: Option<ItemPointerData>,
        expected: Option<RecordState>,
        result: &RecordResult<'a>,
    ) -> Option<i64> {
        transaction::prevent_if_read_only(c"UPDATE");
        let table = identity.table();
        let open = self.open_record(table, pg_sys::RowExclusiveLock)?;
        let columns = open
            .columns
            .of_result(&record::result_columns(table, result));
        let update = |slot: *mut TupleTableSlot| {
            // SAFETY: the slot holds a row of this table, and outlives the update.
            unsafe {
                let is_expected = expected.is_none_or(|expected| {
                    // Only `idempotency_record` has a state column, which is its first result column.
                    table == RecordTable::Requests
                        && relation::read(
                            self.memory,
                            slot,
                            &[(open.columns.result[0], ColumnType::Text)],
                        ) == [Value::Text(expected.name())]
                });
                let created_at = open.created_at(slot);
                let update = if is_expected {
                    write::update(&open, &mut (*slot).tts_tid, slot, &columns)
                } else {
                    UpdateResult::Unsupported
                };
                (update, created_at)
            }
        };
        let done = match place {
            Some(place) => write::fetch_version(&open, &place, update),
            None => open.fetch(identity.key().values(), update).row(),
        };
        self.release(table, open);
        match done {
            Some((UpdateResult::Done, created_at)) => Some(created_at),
            _ => None,
        }
    }

    /// Reads a record. Uses a new snapshot at READ COMMITTED, and the transaction's snapshot at higher isolation
    /// levels. Writes nothing, and does not wait for a transaction that is inserting or changing the record.
    pub fn find(&self, identity: Identity<'a>) -> Result<Option<Record<'a>>> {
        let table = identity.table();
        let Some(open) = self.open_record(table, pg_sys::AccessShareLock) else {
            return self.find_by_sql(identity);
        };
        // SAFETY: the slot holds a row of this table.
        let found = open.fetch(identity.key().values(), |slot| unsafe {
            self.note_xmin(durability::xmin(slot));
            open.read(self.memory, slot)
        });
        self.heap.record.set(Some(open.handle));
        self.heap.is_free.set(matches!(found, IndexLookup::NoEntry));
        let row = found.row();
        row.map(|row| spi::read(layout::of(table), &row))
            .transpose()
    }

    /// After a lookup that found no record, waits for a transaction that is inserting or deleting the key. Returns
    /// false if the deadline passes; the caller must then raise an error.
    pub fn wait_for_holder(&self, identity: Identity<'a>, deadline: Deadline) -> Result<bool> {
        // If the key had no index entry at the lookup, there is no transaction to wait for. If one has inserted the key
        // since then, this call's insert detects the conflict.
        if self.heap.is_free.get() {
            return Ok(true);
        }
        self.heap.seen.set(None);
        // Release the lock on the index of `account` before waiting, to avoid a deadlock: the transaction that holds
        // the key may be queued behind a REINDEX that needs this lock.
        relation::close([None, self.heap.account.take()]);
        self.wait_until_settled(identity, deadline)
    }

    /// Inserts a record, waiting for concurrent inserts of its key no longer than the deadline. Returns its
    /// `created_at`, or `None` if the key is taken.
    pub fn reserve(&self, new: &NewRecord<'_, 'a>) -> Result<Option<i64>> {
        transaction::prevent_if_read_only(c"INSERT");
        let table = new.identity.table();
        let Some(open) = self.open_record(table, pg_sys::RowExclusiveLock) else {
            return self.reserve_by_sql(new);
        };
        // A direct insert skips the foreign key check on `account`. That is safe only if the account exists and this
        // call will lock its row by updating the balance. Otherwise insert with SQL.
        if self.heap.is_over_account() && !new.moved_account.is_some_and(|id| self.has_seen(id)) {
            drop(open);
            // Close the tables to release their index locks. The SQL statement takes further table locks, and taking
            // those while holding an index lock could deadlock with REINDEX.
            self.close();
            return self.reserve_by_sql(new);
        }
        let created_at = self.now();
        let row = open.columns.of_new(new, created_at);
        let is_free = self.heap.is_free.take();
        let inserted = if new.deadline.is_bounded() {
            write::insert_at_once(&open, &row)
        } else {
            if !is_free {
                self.count_wait_for(new.identity)?;
                // Release the lock on the index of `account` before waiting, to avoid a deadlock: the transaction that
                // holds the key may be queued behind a REINDEX that needs this lock.
                relation::close([None, self.heap.account.take()]);
            }
            write::insert(&open, &row, is_free)
        };
        if inserted.waited {
            self.heap.seen.set(None);
            if is_free {
                self.count_wait(new.identity.operation());
            }
        }
        self.release(table, open);
        self.heap.inserted.set(inserted.place);
        Ok(inserted.place.map(|_| created_at))
    }

    /// Stores the result of the record that this call has reserved. Fails if no row is updated.
    pub fn finish(&self, identity: Identity<'a>, result: &RecordResult<'a>) -> Result<()> {
        // Discard the TID if the table may have changed: the effect can rewrite the table, which changes every TID.
        let is_there = self.installation.is_current();
        let place = self.heap.inserted.take().filter(|_| is_there);
        match self.change(identity, place, None, result) {
            Some(_) => Ok(()),
            None => self.finish_by_sql(identity, result),
        }
    }

    /// Stores the result of a record and returns its `created_at`. Fails unless the record is in state `expected`.
    pub fn transition(
        &self,
        identity: Identity<'a>,
        expected: RecordState,
        result: &RecordResult<'a>,
    ) -> Result<i64> {
        debug_assert!(expected.may_become(result.state));
        match self.change(identity, None, Some(expected), result) {
            Some(created_at) => Ok(created_at),
            None => self.transition_by_sql(identity, expected, result),
        }
    }
}
