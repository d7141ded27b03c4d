//! The server's programming interface: one connection at a time, and plans that are kept.

use crate::pg::memory::Memory;
use crate::pg::{extension, setting, values};
use crate::value::{ColumnType, Row, Value};
use core::cell::Cell;
use core::ffi::{c_char, c_long};
use core::marker::PhantomData;
use pgrx::pg_sys::{self, Datum, Oid};
use std::ffi::CString;

/// A connection, ended when it is dropped.
pub struct Connection {
    /// It is not handed to another thread.
    here: PhantomData<*mut ()>,
}

impl Connection {
    pub fn open() -> Self {
        // SAFETY: a connection is always to be had.
        unsafe { pg_sys::SPI_connect() };
        Connection { here: PhantomData }
    }

    /// Prepares and keeps a statement of the extension's own that looks rows up by an index.
    pub fn prepare_by_index(&self, text: &str, parameters: &[ColumnType]) -> PreparedPlan {
        // A generic plan is asked for since every such statement is a look-up by a whole primary key.
        let plan = self.prepare_with(text, parameters, pg_sys::CURSOR_OPT_GENERIC_PLAN);
        let plan = PreparedPlan {
            plan,
            by_index: Some(Box::leak(Box::default())),
        };
        plan.refresh();
        plan
    }

    /// Prepares and keeps a statement of the extension's own that looks nothing up. The server plans it
    /// as it likes: Citus can plan one only together with what is passed.
    pub fn prepare(&self, text: &str, parameters: &[ColumnType]) -> PreparedPlan {
        PreparedPlan {
            plan: self.prepare_with(text, parameters, 0),
            by_index: None,
        }
    }

    fn prepare_with(
        &self,
        text: &str,
        parameters: &[ColumnType],
        options: u32,
    ) -> pg_sys::SPIPlanPtr {
        let text = CString::new(text).unwrap_or_default();
        let mut types: Vec<Oid> = parameters
            .iter()
            .map(|&kind| values::type_of(kind))
            .collect();
        // SAFETY: text and types outlive the preparation, which copies them.
        unsafe {
            let plan = pg_sys::SPI_prepare_cursor(
                text.as_ptr(),
                types.len() as i32,
                types.as_mut_ptr(),
                options as i32,
            );
            pg_sys::SPI_keepplan(plan);
            plan
        }
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        // While an error unwinds, the end of the (sub)transaction ends the connection.
        if !std::thread::panicking() {
            // SAFETY: opened by `open`, and ended once.
            unsafe { pg_sys::SPI_finish() };
        }
    }
}

/// How often a plan that others make invalid is made valid again before a call gives up.
const MOST_LOOKS: usize = 100;

/// A kept plan of one statement. It is never freed.
#[derive(Clone, Copy)]
pub struct PreparedPlan {
    plan: pg_sys::SPIPlanPtr,
    /// For a look-up by an index: the server's generation number of the last plan that was made for the index.
    by_index: Option<&'static Cell<Option<i32>>>,
}

impl PreparedPlan {
    /// Plans the statement anew, where something has changed since it was planned; answers whether it has a
    /// plan then. Takes the plan's locks.
    ///
    /// It is planned by its index whatever the table's statistics say: a plan made while the table was
    /// small would read all of it for as long as the plan is kept, and would at SERIALIZABLE conflict
    /// with every other key. Only the server knows when it plans again, and changing settings for every run is slow.
    /// So a plan that turns out to be made under the caller's settings is discarded.
    ///
    /// Before PostgreSQL 18 a sequential scan that remains, as of the grants, then has a huge cost: with JIT the
    /// statement would be compiled each time that it runs.
    fn refresh(self) -> bool {
        let Some(generation) = self.by_index else {
            return self.take(None).is_some();
        };
        let expected = generation.get();
        if expected.is_none() || self.take(expected) != expected {
            let settings = [(c"enable_seqscan", c"off"), (c"jit", c"off")];
            generation.set(setting::with(&settings, || self.take(None)));
        }
        generation.get().is_some()
    }

    /// Has the server plan the statement if it must, and returns the plan's generation. A plan of another one than
    /// `expected` is marked invalid.
    fn take(self, expected: Option<i32>) -> Option<i32> {
        // SAFETY: SPI is connected, and the plan is kept and has one statement. The server's invalidation callbacks
        // clear `is_valid` in the same way, at any time. The reference to the cached plan is given back to the owner
        // that it was taken for.
        unsafe {
            let cached = pg_sys::SPI_plan_get_cached_plan(self.plan);
            let generation = cached.as_ref()?.generation;
            if expected.is_some_and(|expected| expected != generation) {
                (*cached).is_valid = false;
            }
            pg_sys::ReleaseCachedPlan(cached, pg_sys::CurrentResourceOwner);
            Some(generation)
        }
    }

    /// Makes the plan valid, and tells whether the name in its text means this table, of this owner. The
    /// look takes the plan's locks, so that the run finds it unchanged.
    fn means(self, table: &NamedTable<'_>) -> bool {
        let (Ok(schema), Ok(name)) = (CString::new(table.schema), CString::new(table.name)) else {
            return false;
        };
        // What others change of the table, its statistics or a contract in it, may make the plan
        // invalid between two looks, any number of times; that is no other table yet.
        for _ in 0..MOST_LOOKS {
            if !self.refresh() {
                return false;
            }
            // SAFETY: both names are NUL-terminated; the plan is kept.
            let (named, is_valid) = unsafe {
                let namespace = pg_sys::get_namespace_oid(schema.as_ptr(), true);
                let named = pg_sys::get_relname_relid(name.as_ptr(), namespace);
                (named, pg_sys::SPI_plan_is_valid(self.plan))
            };
            // A schema's new name makes every plan invalid. One that is valid still was made when
            // the name meant what it has just been seen to mean.
            if named != table.oid || is_valid {
                return named == table.oid && extension::owner_of(named) == Some(table.owner);
            }
        }
        false
    }

    /// Runs the statement as it is planned, and leaves its rows with SPI.
    ///
    /// # Safety
    /// SPI is connected; there is a value and a sign for each parameter, of its type.
    unsafe fn run(self, values: &mut [Datum], nulls: &[c_char], read_only: bool) {
        let (values, nulls) = (values.as_mut_ptr(), nulls.as_ptr());
        let force_custom = pg_sys::PlanCacheMode::PLAN_CACHE_MODE_FORCE_CUSTOM_PLAN as i32;
        // SAFETY: the caller's promise; the plan is kept.
        unsafe {
            if self.by_index.is_none()
                || pg_sys::plan_cache_mode != force_custom
                || !pg_sys::SPI_is_cursor_plan(self.plan)
            {
                pg_sys::SPI_execute_plan(self.plan, values, nulls, read_only, 0);
                return;
            }
            // The server asks this setting before what the plan was prepared for, and would plan anew,
            // which does no harm to a statement that answers no rows: it looks for none.
            // A cursor takes its plan where it is opened, and changes nothing before it is fetched
            // from: no trigger meets the setting.
            let cursor = setting::with(&[(c"plan_cache_mode", c"auto")], || {
                pg_sys::SPI_cursor_open(core::ptr::null(), self.plan, values, nulls, read_only)
            });
            pg_sys::SPI_cursor_fetch(cursor, true, c_long::MAX);
            pg_sys::SPI_cursor_close(cursor);
        }
    }
}

/// A statement that is to be run.
pub struct StatementRun<'r, 'v> {
    pub arguments: &'r [Value<'v>],
    /// The types of the answer's columns.
    pub answer: &'r [ColumnType],
    /// The table that the statement's text must mean: a name may come to mean another one while the
    /// call runs.
    pub table: NamedTable<'r>,
}

/// A table, and the name by which a statement's text calls it.
pub struct NamedTable<'r> {
    pub schema: &'r str,
    pub name: &'r str,
    pub oid: Oid,
    /// In whose name its statements are run.
    pub owner: Oid,
}

/// Why a statement was not run, or its answer not read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PlanMismatch {
    /// The name in its text means another table by now.
    OtherTable,
    /// A column of the answer has another type than is asked for.
    ColumnType,
}

/// Runs a statement with a new snapshot (the transaction's, above READ COMMITTED) and answers its
/// rows. `plan` is called with SPI connected.
pub fn execute<'a>(
    memory: Memory<'a>,
    plan: impl FnOnce(&Connection) -> PreparedPlan,
    run: &StatementRun<'_, '_>,
) -> Result<Vec<Row<'a>>, PlanMismatch> {
    // Asking for a writable run makes SPI take the new snapshot, and assigns no transaction id to
    // a statement that only reads.
    execute_plan(memory, plan, run, false)
}

/// Runs a reading statement with what is committed now, whatever the isolation level.
pub fn read_latest<'a>(
    memory: Memory<'a>,
    plan: impl FnOnce(&Connection) -> PreparedPlan,
    run: &StatementRun<'_, '_>,
) -> Result<Vec<Row<'a>>, PlanMismatch> {
    // SAFETY: the snapshot is pushed for the statement and popped after it; an error leaves that
    // to the end of the (sub)transaction.
    unsafe {
        pg_sys::PushActiveSnapshot(pg_sys::GetLatestSnapshot());
        let rows = execute_plan(memory, plan, run, true);
        pg_sys::PopActiveSnapshot();
        rows
    }
}

fn execute_plan<'a>(
    memory: Memory<'a>,
    plan: impl FnOnce(&Connection) -> PreparedPlan,
    run: &StatementRun<'_, '_>,
    read_only: bool,
) -> Result<Vec<Row<'a>>, PlanMismatch> {
    let mut nulls = Vec::with_capacity(run.arguments.len());
    let mut datums = Vec::with_capacity(run.arguments.len());
    for argument in run.arguments {
        let datum = values::datum(*argument);
        nulls.push(if datum.is_none() { b'n' } else { b' ' } as c_char);
        datums.push(datum.unwrap_or(Datum::null()));
    }
    let connection = Connection::open();
    let plan = plan(&connection);
    if !plan.means(&run.table) {
        return Err(PlanMismatch::OtherTable);
    }
    // SAFETY: the datums are of the types that the statement was prepared with, and outlive it.
    // Everything read is copied before the connection ends and frees it.
    unsafe {
        plan.run(&mut datums, &nulls, read_only);
        if pg_sys::SPI_tuptable.is_null() {
            Ok(Vec::new())
        } else if !has_types(run.answer) {
            Err(PlanMismatch::ColumnType)
        } else {
            Ok((0..pg_sys::SPI_processed as usize)
                .map(|n| row(memory, n, run.answer))
                .collect())
        }
    }
}

/// Whether the answer's columns are of these types: a table's owner may have changed them.
///
/// # Safety
/// SPI holds an answer.
unsafe fn has_types(kinds: &[ColumnType]) -> bool {
    // SAFETY: the caller's promise; SPI counts columns from one.
    unsafe {
        let descriptor = (*pg_sys::SPI_tuptable).tupdesc;
        (*descriptor).natts as usize == kinds.len()
            && kinds.iter().zip(1..).all(|(&kind, column)| {
                pg_sys::getBaseType(pg_sys::SPI_gettypeid(descriptor, column))
                    == values::type_of(kind)
            })
    }
}

/// # Safety
/// SPI holds more than `n` rows, with columns of these kinds.
unsafe fn row<'a>(memory: Memory<'a>, n: usize, kinds: &[ColumnType]) -> Row<'a> {
    // SAFETY: the caller's promise; SPI counts columns from one.
    unsafe {
        let table = pg_sys::SPI_tuptable;
        let tuple = *(*table).vals.add(n);
        kinds
            .iter()
            .zip(1..)
            .map(|(&kind, column)| {
                let mut null = false;
                let datum = pg_sys::SPI_getbinval(tuple, (*table).tupdesc, column, &mut null);
                if null {
                    Value::Null
                } else {
                    memory.copied(kind, datum)
                }
            })
            .collect()
    }
}
