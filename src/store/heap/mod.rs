//! Heap access: the table access method and the primary key's index, without the executor.
//!
//! Taken only where it is provably the same as plain SQL, and given up for the rest of a call as
//! soon as something is not as installed. SQL then does what is left.

use crate::error::Result;
use crate::identity::{Identity, RecordTable};
use crate::pg::transaction;
use crate::record::{self, Record, RecordResult, RecordState};
use crate::store::heap::account::SeenAccount;
use crate::store::heap::eligibility::{ColumnNumbers, TableState, TableStates};
use crate::store::heap::relation::{Handle, IndexLookup, OpenTable};
use crate::store::heap::write::UpdateResult;
use crate::store::installation::{Installation, TableRef};
use crate::store::layout::{self, LAYOUTS};
use crate::store::spi;
use crate::store::{Deadline, NewRecord, Store};
use core::cell::{Cell, RefCell};
use pgrx::pg_sys::{self, ItemPointerData, TupleTableSlot};
use std::rc::Rc;

pub mod access_path;
mod account;
mod eligibility;
mod messages;
mod relation;
mod write;

/// What a call that may go past SQL knows and has open.
pub struct HeapAccess<'a> {
    states: Rc<TableStates>,
    /// The table of records that the call is on.
    pub table: Option<RecordTable>,
    /// SQL is used for the rest of the call: the tables are not as installed, or have changed since it began.
    given_up: Cell<bool>,
    /// Forgotten as soon as the call has waited: the place may be another row's by then.
    seen: Cell<Option<SeenAccount>>,
    /// The key of the call had no entry when it was last looked up.
    pub is_free: Cell<bool>,
    /// The same of the messages of a batch: those that had no entry, in their order.
    are_free: RefCell<Vec<&'a [u8]>>,
    /// Where the record is that the call has inserted.
    inserted: Cell<Option<ItemPointerData>>,
    /// What stays open between two operations.
    record: Cell<Option<Handle>>,
    account: Cell<Option<Handle>>,
}

impl HeapAccess<'_> {
    /// For a call that uses SQL alone.
    pub fn none(installation: &Installation) -> Self {
        HeapAccess {
            states: TableStates::of(installation),
            table: None,
            given_up: Cell::new(true),
            seen: Cell::new(None),
            is_free: Cell::new(false),
            are_free: RefCell::default(),
            inserted: Cell::new(None),
            record: Cell::new(None),
            account: Cell::new(None),
        }
    }

    /// For a call on a table of records, if that and `account` are as installed.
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

    /// Whether a table of records is as installed, and `account` where they belong to accounts.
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

    /// Whether the rows of a table of records are all in it, and nothing stands before them.
    pub fn is_plain(&self, installation: &Installation, table: RecordTable) -> bool {
        let state = self.states.record(installation, table);
        state.is_ok_and(|state| !matches!(state, TableState::Altered(_)))
    }

    /// Whether the records that the call is on belong to accounts.
    fn is_over_account(&self) -> bool {
        self.table
            .is_some_and(|table| layout::of(table).account_key.is_some())
    }
}

impl<'a> Store<'a> {
    /// Locks and opens a table, and gives heap access up if it has changed by then.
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
            // What others have committed before they let go of their locks is known by now.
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

    /// Whether a table that is locked is still what this call took it for.
    fn is_unchanged(&self, relation: TableRef, columns: &ColumnNumbers) -> bool {
        let installation = self.installation();
        installation.is_current()
            || installation.is_still(relation) && {
                let layout = LAYOUTS
                    .into_iter()
                    .find(|layout| layout.name == relation.name);
                match eligibility::read(relation, layout) {
                    TableState::AsInstalled(found) => found == *columns,
                    TableState::Extended(_) | TableState::Altered(_) => false,
                }
            }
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

    /// Done with writing to a record table. It stays open for the rest of the call where no code of
    /// the caller's can follow; an effect of its own must not meet a table held open.
    fn release(&self, table: RecordTable, open: OpenTable<'_>) {
        if layout::of(table).account_key.is_some() {
            self.heap.record.set(Some(open.handle));
        }
    }

    /// Lets go of what a look-up has left open, which locks indexes.
    pub fn close(&self) {
        relation::close([self.heap.record.take(), self.heap.account.take()]);
    }

    /// Gives a record that stands at its key, or at a place that this call has put it in, another
    /// result. Answers when it was made; nothing where SQL has to do it.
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
                    let row = open.read(self.memory, slot);
                    record::read(table, &row).is_some_and(|record| record.state == expected)
                });
                let created_at = open.created_at(slot);
                let update = if is_expected && open.is_in_key_only(slot) {
                    write::update(&open, &mut (*slot).tts_tid, slot, &columns)
                } else {
                    UpdateResult::Unsupported
                };
                (update, created_at)
            }
        };
        let done = match place {
            Some(place) => write::fetch_own(&open, &place, update),
            None => open.fetch(identity.key().values(), update).row(),
        };
        self.release(table, open);
        match done {
            Some((UpdateResult::Done, created_at)) => Some(created_at),
            _ => None,
        }
    }

    /// Reads a record with a new snapshot (the transaction's, above READ COMMITTED). Writes
    /// nothing and waits for nobody.
    pub fn find(&self, identity: Identity<'a>) -> Result<Option<Record<'a>>> {
        let table = identity.table();
        let Some(open) = self.open_record(table, pg_sys::AccessShareLock) else {
            return self.find_by_sql(identity);
        };
        // SAFETY: the slot holds a row of this table.
        let found = open.fetch(identity.key().values(), |slot| unsafe {
            open.read(self.memory, slot)
        });
        self.heap.record.set(Some(open.handle));
        self.heap.is_free.set(matches!(found, IndexLookup::NoEntry));
        let row = found.row();
        row.map(|row| spi::read(layout::of(table), &row))
            .transpose()
    }

    /// Waits for another transaction that has inserted the key or is deleting it, after a look-up that found
    /// no record. Answers false where it would have to wait longer than until the deadline; the caller
    /// then ends the call.
    pub fn wait_for_holder(&self, identity: Identity<'a>, deadline: Deadline) -> Result<bool> {
        self.heap.seen.set(None);
        // Whoever holds the key may wait for who rebuilds the account's index.
        relation::close([None, self.heap.account.take()]);
        self.wait_until_settled(identity, deadline)
    }

    /// Inserts a record, after waiting for whoever else is inserting it; a deadline that passes meanwhile
    /// ends the call. Answers when it was created; nothing where the key is taken.
    pub fn reserve(&self, new: &NewRecord<'_, 'a>) -> Result<Option<i64>> {
        transaction::prevent_if_read_only(c"INSERT");
        let table = new.identity.table();
        let Some(open) = self.open_record(table, pg_sys::RowExclusiveLock) else {
            return self.reserve_by_sql(new);
        };
        // Where nothing follows that would lock the account, the foreign key has to; and without the
        // account it has something to say, in its own words.
        if self.heap.is_over_account() && !new.moved_account.is_some_and(|id| self.has_seen(id)) {
            drop(open);
            // Which locks the tables anew, and before their indexes.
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
                // Whoever holds the key may wait for who rebuilds the account's index.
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

    /// Gives the record that this call has reserved its result, or fails where that changes no row.
    pub fn finish(&self, identity: Identity<'a>, result: &RecordResult<'a>) -> Result<()> {
        // Where the effect has rewritten the table, each of its rows has another place.
        let is_there = self.installation.is_current();
        let place = self.heap.inserted.take().filter(|_| is_there);
        match self.change(identity, place, None, result) {
            Some(_) => Ok(()),
            None => self.finish_by_sql(identity, result),
        }
    }

    /// Gives a record in an expected state another one, or fails where it is not in that state.
    /// Answers when the record was created.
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
