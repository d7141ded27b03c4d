//! SPI connections and saved plans.

use crate::pg::memory::{Memory, allocator};
use crate::pg::{extension, setting, values};
use crate::value::{ColumnType, Row, Value};
use core::cell::Cell;
use core::ffi::{c_char, c_long};
use core::marker::PhantomData;
use pgrx::pg_sys::{self, Datum, Oid};
use std::ffi::CString;

/// An SPI connection, closed when dropped. The marker makes the type neither `Send` nor `Sync`.
pub struct Connection(PhantomData<*mut ()>);

impl Connection {
    pub fn open() -> Self {
        // SAFETY: SPI connections nest, and a failure raises an error.
        unsafe { pg_sys::SPI_connect() };
        Connection(PhantomData)
    }

    /// Prepares and saves an internal statement that must use an index.
    pub fn prepare_by_index(&self, text: &str, parameters: &[ColumnType]) -> PreparedPlan {
        // These statements look up a complete primary key, so a generic plan suits all parameter values.
        let plan = self.prepare_and_keep(text, parameters, pg_sys::CURSOR_OPT_GENERIC_PLAN);
        let plan = PreparedPlan {
            plan,
            indexed_generation: Some(Box::leak(Box::default())),
        };
        plan.refresh(); // Builds the first plan, with sequential scans disabled.
        plan
    }

    /// Prepares and saves an internal statement without forcing a generic plan. Citus needs the parameter values to
    /// plan some inserts.
    pub fn prepare(&self, text: &str, parameters: &[ColumnType]) -> PreparedPlan {
        PreparedPlan {
            plan: self.prepare_and_keep(text, parameters, 0),
            indexed_generation: None,
        }
    }

    /// Prepares a plan that outlives the SPI connection. `options` holds `CURSOR_OPT_*` flags.
    fn prepare_and_keep(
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
        // SAFETY: SPI is connected, and `SPI_prepare_cursor` copies the text and the types, which outlive the call.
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
        // During unwinding, the abort of the (sub)transaction closes the SPI connection.
        if !std::thread::panicking() {
            // SAFETY: `open` connected to SPI, and only this call disconnects.
            unsafe { pg_sys::SPI_finish() };
        }
    }
}

/// How many times a call revalidates a concurrently invalidated plan before it fails.
const MAX_REVALIDATIONS: usize = 100;

/// A single-statement plan saved with SPI_keepplan and never freed.
#[derive(Clone, Copy)]
pub struct PreparedPlan {
    plan: pg_sys::SPIPlanPtr,
    /// `Some` if the statement must use an index. The cell holds the generation (`CachedPlan.generation`) of the last
    /// plan that was built with sequential scans disabled.
    indexed_generation: Option<&'static Cell<Option<i32>>>,
}

impl PreparedPlan {
    /// Replans the statement if it was invalidated, takes its locks, and returns whether it has a plan.
    ///
    /// If the statement must use an index, it is planned with `enable_seqscan` off. Otherwise a plan built for a small
    /// table would keep scanning the table as it grows, and at SERIALIZABLE such a scan conflicts with writes of every
    /// other key. Changing the setting for each execution would be slow, so the plan is first fetched under the
    /// caller's settings. If its generation shows that the server has rebuilt it, it is discarded and built again.
    ///
    /// JIT is disabled during planning too: before PostgreSQL 18, `enable_seqscan = off` gives an unavoidable
    /// sequential scan such a high cost that every execution would be compiled.
    fn refresh(self) -> bool {
        let Some(indexed_generation) = self.indexed_generation else {
            return self.fetch_generation(None).is_some();
        };
        let expected = indexed_generation.get();
        // `fetch_generation` discards a plan that the server has rebuilt, so that the second fetch plans it again.
        let must_replan = expected.is_none() || self.fetch_generation(expected) != expected;
        if must_replan {
            let settings = [(c"enable_seqscan", c"off"), (c"jit", c"off")];
            indexed_generation.set(setting::with(&settings, || self.fetch_generation(None)));
        }
        indexed_generation.get().is_some()
    }

    /// Returns the generation of the cached plan, which the server increments at each replanning, or `None` if there is
    /// no plan. An invalid plan is rebuilt first. If `expected` is set and the generation differs from it, the plan is
    /// then marked invalid, so that the next call replans.
    fn fetch_generation(self, expected: Option<i32>) -> Option<i32> {
        // SAFETY: SPI is connected, and the saved plan has one statement. Clearing `is_valid` is allowed at any time,
        // as the server's invalidation callbacks do. The plan reference is acquired and released under
        // CurrentResourceOwner.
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

    /// Validates the plan, and returns whether the statement's table name still resolves to the OID and owner in
    /// `table`. Validation takes the plan's locks, which keep the name from resolving to another table during
    /// execution.
    fn resolves_to(self, table: &NamedTable<'_>) -> bool {
        let (Ok(schema), Ok(name)) = (CString::new(table.schema), CString::new(table.name)) else {
            return false;
        };
        // A concurrent ANALYZE or contract change can invalidate the plan although the table is the same, so retry.
        for _ in 0..MAX_REVALIDATIONS {
            if !self.refresh() {
                return false;
            }
            // SAFETY: both names are NUL-terminated, and a saved plan is never freed.
            let (resolved, is_valid) = unsafe {
                let namespace = pg_sys::get_namespace_oid(schema.as_ptr(), true);
                let resolved = pg_sys::get_relname_relid(name.as_ptr(), namespace);
                // With `debug_discard_caches`, which needs a debugging build, each lookup invalidates every plan. No
                // retry could succeed then, so the plan is assumed to be valid.
                let is_debugging = pg_sys::debug_discard_caches > 0;
                let is_valid = is_debugging || pg_sys::SPI_plan_is_valid(self.plan);
                (resolved, is_valid)
            };
            if resolved != table.oid {
                return false;
            }
            // Renaming a schema invalidates every plan. If the plan is still valid, no such rename has happened since
            // `refresh`, so the plan uses the table whose OID is `resolved`.
            if is_valid {
                return extension::owner_of(resolved) == Some(table.owner);
            }
        }
        false
    }

    /// Executes the plan and leaves its rows in `SPI_tuptable`.
    ///
    /// # Safety
    /// SPI is connected. Each parameter has a null flag and a value of its type.
    unsafe fn run(self, values: &mut [Datum], nulls: &[c_char], read_only: bool) {
        let (values, nulls) = (values.as_mut_ptr(), nulls.as_ptr());
        let force_custom = pg_sys::PlanCacheMode::PLAN_CACHE_MODE_FORCE_CUSTOM_PLAN as i32;
        // SAFETY: the caller guarantees the connection and the parameters, and a saved plan is never freed.
        unsafe {
            let must_override_mode = self.indexed_generation.is_some()
                && pg_sys::plan_cache_mode == force_custom
                && pg_sys::SPI_is_cursor_plan(self.plan);
            if !must_override_mode {
                pg_sys::SPI_execute_plan(self.plan, values, nulls, read_only, 0);
                return;
            }
            // With `plan_cache_mode = force_custom_plan`, the server would ignore the saved generic plan, which was
            // built with `enable_seqscan` off, and might choose a sequential scan. A cursor separates planning from
            // execution, so `plan_cache_mode` can be overridden during `SPI_cursor_open` only, and triggers never see
            // the override. Statements that return no rows scan no table and need no override.
            let cursor = setting::with(&[(c"plan_cache_mode", c"auto")], || {
                pg_sys::SPI_cursor_open(core::ptr::null(), self.plan, values, nulls, read_only)
            });
            pg_sys::SPI_cursor_fetch(cursor, true, c_long::MAX);
            pg_sys::SPI_cursor_close(cursor);
        }
    }
}

/// The arguments, expected result types and target table for one execution of a statement.
pub struct StatementRun<'r, 'v> {
    pub arguments: &'r [Value<'v>],
    pub result_types: &'r [ColumnType],
    /// The table that the statement is meant to access. It is verified before execution, because a concurrent rename
    /// could give its name to another table.
    pub table: NamedTable<'r>,
}

/// The name by which a statement refers to a table, and the OID and owner that the table is expected to have.
pub struct NamedTable<'r> {
    pub schema: &'r str,
    pub name: &'r str,
    pub oid: Oid,
    /// The table's expected owner, which is the role that runs statements on it.
    pub owner: Oid,
}

/// Why a statement could not be run, or its result could not be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PlanMismatch {
    /// The table name now resolves to a different table.
    OtherTable,
    ColumnType,
}

/// Runs a statement and returns its rows. It uses a new snapshot at READ COMMITTED, and the transaction's snapshot at
/// higher isolation levels. `get_plan` is called with SPI connected.
pub fn execute<'a>(
    memory: Memory<'a>,
    get_plan: impl FnOnce(&Connection) -> PreparedPlan,
    run: &StatementRun<'_, '_>,
) -> Result<Vec<Row<'a>>, PlanMismatch> {
    // With `read_only` false, SPI takes a new snapshot. This does not make a SELECT assign a transaction ID.
    execute_plan(memory, get_plan, run, false)
}

/// Runs a SELECT with the latest snapshot, at any isolation level.
pub fn read_latest<'a>(
    memory: Memory<'a>,
    get_plan: impl FnOnce(&Connection) -> PreparedPlan,
    run: &StatementRun<'_, '_>,
) -> Result<Vec<Row<'a>>, PlanMismatch> {
    // SAFETY: the snapshot is popped below, or by the abort of the (sub)transaction.
    unsafe {
        pg_sys::PushActiveSnapshot(pg_sys::GetLatestSnapshot());
        // With `read_only` true, SPI uses the active snapshot instead of taking one.
        let rows = execute_plan(memory, get_plan, run, true);
        pg_sys::PopActiveSnapshot();
        rows
    }
}

/// Runs the plan, and copies its rows into `memory`. Fails if the name of `run.table` no longer resolves to that table
/// and owner, or if the result's types differ from `run.result_types`.
fn execute_plan<'a>(
    memory: Memory<'a>,
    get_plan: impl FnOnce(&Connection) -> PreparedPlan,
    run: &StatementRun<'_, '_>,
    read_only: bool,
) -> Result<Vec<Row<'a>>, PlanMismatch> {
    let mut nulls = Vec::with_capacity(run.arguments.len());
    let mut datums = Vec::with_capacity(run.arguments.len());
    for argument in run.arguments {
        let datum = values::datum(*argument);
        // SPI marks a NULL with 'n', and any other value with a space.
        nulls.push(if datum.is_none() { b'n' } else { b' ' } as c_char);
        datums.push(datum.unwrap_or(Datum::null()));
    }
    let connection = Connection::open();
    let plan = get_plan(&connection);
    if !plan.resolves_to(&run.table) {
        return Err(PlanMismatch::OtherTable);
    }
    // SAFETY: the datums match the statement's parameter types and outlive the execution. Result values are copied
    // before SPI_finish frees them.
    unsafe {
        plan.run(&mut datums, &nulls, read_only);
        if pg_sys::SPI_tuptable.is_null() {
            Ok(Vec::new())
        } else if !result_has_types(run.result_types) {
            Err(PlanMismatch::ColumnType)
        } else {
            let rows =
                (0..pg_sys::SPI_processed as usize).map(|n| copy_row(memory, n, run.result_types));
            Ok(allocator::collect(rows))
        }
    }
}

/// Whether the result's columns have these types. The table's owner may have altered a column.
///
/// # Safety
/// `SPI_tuptable` is not null.
unsafe fn result_has_types(kinds: &[ColumnType]) -> bool {
    // SAFETY: the caller guarantees that `SPI_tuptable` is not null. SPI column numbers start at 1.
    unsafe {
        let descriptor = (*pg_sys::SPI_tuptable).tupdesc;
        (*descriptor).natts as usize == kinds.len()
            && kinds.iter().zip(1..).all(|(&kind, column)| {
                pg_sys::getBaseType(pg_sys::SPI_gettypeid(descriptor, column))
                    == values::type_of(kind)
            })
    }
}

/// Copies row `n` of `SPI_tuptable` into `memory`.
///
/// # Safety
/// `SPI_tuptable` has more than `n` rows, and its columns have the types in `kinds`.
unsafe fn copy_row<'a>(memory: Memory<'a>, n: usize, kinds: &[ColumnType]) -> Row<'a> {
    // SAFETY: the caller guarantees that row `n` exists and has the types in `kinds`. SPI column numbers start at 1.
    unsafe {
        let table = pg_sys::SPI_tuptable;
        let tuple = *(*table).vals.add(n);
        let values = kinds.iter().zip(1..).map(|(&kind, column)| {
            let mut is_null = false;
            let datum = pg_sys::SPI_getbinval(tuple, (*table).tupdesc, column, &mut is_null);
            if is_null {
                Value::Null
            } else {
                memory.copy_datum(kind, datum)
            }
        });
        allocator::collect(values)
    }
}
