//! Whether a table is as installed: only then is direct access provably the same as SQL.
//!
//! Read from the catalog, once for each change of a table. What is compared is everything that
//! could make a statement do more than store the row: kind, columns, defaults, indexes,
//! constraints, triggers, rules, policies, children, and the owner's own privileges. Names alone would not do: a
//! check that was made stricter under its old name would be passed over, and a balance fall below what it allows.
//! `tests/regress/sql/maintenance/tables` shows each change in `path_to_the_tables`, and that it is honoured in
//! `additions_are_honoured`. `verify_idempotency()` reports the same differences.

use crate::error::Result;
use crate::identity::RecordTable;
use crate::pg::catalog::{CatalogTable, Part};
use crate::pg::{locks, roles, setting};
use crate::record;
use crate::store::installation::{Installation, TableRef};
use crate::store::layout::{self, Layout, ACCOUNT_COLUMNS};
use crate::store::NewRecord;
use crate::value::{Column, ColumnType, Row, Value};
use core::cell::{OnceCell, RefCell};
use core::ffi::CStr;
use std::ffi::CString;
use std::rc::Rc;

/// Where a table's columns are: their numbers, in the order of its layout.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ColumnNumbers {
    pub key: Vec<i16>,
    pub request: Vec<i16>,
    pub result: Vec<i16>,
    /// What a look-up reads. Of `account`, that is the balance.
    pub read: Vec<(i16, ColumnType)>,
    pub created_at: i16,
    /// Where this is not NULL, the row is in another index as well.
    pub also_indexed: Option<i16>,
}

impl ColumnNumbers {
    /// The highest number that is read.
    pub fn last(&self) -> i16 {
        let numbers = self.read.iter().map(|(number, _)| *number);
        numbers.max().unwrap_or(0)
    }

    /// The columns of a new record, by number.
    pub fn of_new<'a>(&self, new: &NewRecord<'_, 'a>, created_at: i64) -> Vec<(i16, Value<'a>)> {
        let table = new.identity.table();
        let key = new.identity.key();
        let request = record::request_columns(table, new.request);
        let mut row = Vec::with_capacity(16);
        row.extend(pairs(&self.key, key.values()));
        row.extend(pairs(&self.request, &request));
        row.extend(self.of_result(&record::result_columns(table, new.result)));
        row.push((self.created_at, Value::Timestamp(created_at)));
        row
    }

    /// The columns of a result, by number.
    pub fn of_result<'a>(&self, result: &Row<'a>) -> Vec<(i16, Value<'a>)> {
        pairs(&self.result, result).collect()
    }
}

fn pairs<'r, 'a>(
    numbers: &'r [i16],
    values: &'r [Value<'a>],
) -> impl Iterator<Item = (i16, Value<'a>)> + use<'r, 'a> {
    numbers.iter().copied().zip(values.iter().copied())
}

/// What became of a table.
#[derive(Debug, PartialEq, Eq)]
pub enum TableState {
    AsInstalled(ColumnNumbers),
    /// Its rows are where they were, but storing one may do more. What differs, for a person.
    Extended(String),
    /// Something may come between a statement and its rows: this, for a person.
    Altered(String),
}

/// What the tables of an installation are like, each looked up when it is asked for.
#[derive(Debug)]
pub struct TableStates {
    epoch: u64,
    memberships: u64,
    account: OnceCell<TableState>,
    records: [OnceCell<TableState>; 4],
}

thread_local! {
    static STATES: RefCell<Option<Rc<TableStates>>> = const { RefCell::new(None) };
}

impl TableStates {
    /// What is known of an installation's tables, forgotten whenever one of them, or what their
    /// owner may do, may have changed.
    pub fn of(installation: &Installation) -> Rc<TableStates> {
        let (epoch, memberships) = (installation.epoch(), roles::memberships_epoch());
        STATES.with_borrow_mut(|states| {
            let known = states
                .as_ref()
                .filter(|known| known.epoch == epoch && known.memberships == memberships);
            match known {
                Some(known) => Rc::clone(known),
                None => Rc::clone(states.insert(Rc::new(TableStates {
                    epoch,
                    memberships,
                    account: OnceCell::new(),
                    records: Default::default(),
                }))),
            }
        })
    }

    pub fn account(&self, installation: &Installation) -> Result<&TableState> {
        look_up(&self.account, installation.account()?, None)
    }

    pub fn record(&self, installation: &Installation, table: RecordTable) -> Result<&TableState> {
        let relation = installation.record_table(table)?;
        let place = match table {
            RecordTable::Debits => 0,
            RecordTable::Messages => 1,
            RecordTable::Accepted => 2,
            RecordTable::Requests => 3,
        };
        let layout = layout::of(table);
        look_up(&self.records[place], relation, Some(layout))
    }
}

fn look_up<'s>(
    known: &'s OnceCell<TableState>,
    relation: TableRef,
    layout: Option<&Layout>,
) -> Result<&'s TableState> {
    if let Some(known) = known.get() {
        return Ok(known);
    }
    let found = read(relation, layout);
    Ok(known.get_or_init(|| found))
}

/// Reads what a table is like now; of the account where no layout of records is given.
pub fn read(relation: TableRef, layout: Option<&Layout>) -> TableState {
    let own_key = layout.and_then(|layout| layout.account_key);
    let installed = layout.map_or_else(layout::parts_of_account, layout::parts_of_record);
    let found = look(relation, |table| {
        if let Some(what) = table.obstacles().into_iter().next() {
            return TableState::Altered(what);
        }
        match changed_parts(table, own_key, &installed).into_iter().next() {
            Some(what) => TableState::Extended(what),
            None => TableState::AsInstalled(numbers(table, layout)),
        }
    });
    found.unwrap_or_else(|| TableState::Altered("it is gone".to_owned()))
}

/// All that was changed of a table since it was installed with these parts, for a person.
pub fn changes(relation: TableRef, own_key: Option<&str>, installed: &[Part]) -> Vec<String> {
    let changes = look(relation, |table| {
        let mut changes = table.obstacles();
        changes.extend(changed_parts(table, own_key, installed));
        changes
    });
    changes.unwrap_or_default()
}

fn changed_parts(table: &CatalogTable, own_key: Option<&str>, installed: &[Part]) -> Vec<String> {
    layout::differences(&table.parts(own_key.unwrap_or_default()), installed)
}

/// So that expressions are printed in the same words whatever the session has set.
const PRINTED: [(&CStr, &CStr); 2] = [
    (c"search_path", c"pg_catalog, pg_temp"),
    (c"quote_all_identifiers", c"off"),
];

fn look<T>(relation: TableRef, see: impl FnOnce(&CatalogTable) -> T) -> Option<T> {
    // What is read is not taken away while it is looked at. Locked for longer, it would stand before the
    // table that a call is to lock first.
    locks::while_unchanged(relation.oid, || {
        setting::with(&PRINTED, || {
            CatalogTable::open(relation.oid).map(|table| see(&table))
        })
    })
}

fn numbers(table: &CatalogTable, layout: Option<&Layout>) -> ColumnNumbers {
    let at = |name: &str| CString::new(name).map_or(0, |name| table.number(&name));
    let all = |columns: &[Column]| columns.iter().map(|column| at(column.name)).collect();
    let read = |column: &Column| (at(column.name), column.kind);
    match layout {
        Some(layout) => ColumnNumbers {
            key: all(layout.key),
            request: all(layout.request),
            result: all(layout.result),
            read: layout.read().map(read).collect(),
            created_at: at(layout.created_at.name),
            also_indexed: layout.other_index.as_ref().map(|index| at(index.column)),
        },
        None => ColumnNumbers {
            key: all(&ACCOUNT_COLUMNS[..1]),
            read: ACCOUNT_COLUMNS[1..].iter().map(read).collect(),
            ..ColumnNumbers::default()
        },
    }
}
