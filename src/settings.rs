//! The extension's configuration parameters, `idempotency.*`.

use crate::pg::setting;
use core::cell::OnceCell;
use core::ffi::CStr;
use core::time::Duration;
use pgrx::{GucContext, GucFlags, GucRegistry, GucSetting, PostgresGucEnum};

/// The values of `idempotency.unknown_operations`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PostgresGucEnum)]
pub enum UnknownOperations {
    #[name = c"allow"]
    Allow,
    #[name = c"refuse"]
    Reject,
}

/// The values of `idempotency.table_access`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PostgresGucEnum)]
pub enum TableAccess {
    #[name = c"auto"]
    Auto,
    #[name = c"spi"]
    Spi,
}

static TABLE_ACCESS: GucSetting<TableAccess> = GucSetting::<TableAccess>::new(TableAccess::Auto);

static UNKNOWN_OPERATIONS: GucSetting<UnknownOperations> =
    GucSetting::<UnknownOperations>::new(UnknownOperations::Allow);

static TRACK_COUNTS: GucSetting<bool> = GucSetting::<bool>::new(true);

static TRANSACTIONAL_TESTS: GucSetting<bool> = GucSetting::<bool>::new(false);

static WAIT_TIMEOUT: GucSetting<i32> = GucSetting::<i32>::new(-1);

/// Defines the configuration parameters. Parameters that already exist are skipped, because `_PG_init` calls this
/// function again if it failed partway.
pub fn define() {
    unless_defined(c"idempotency.wait_timeout", |name| {
        GucRegistry::define_int_guc(
            name,
            c"Sets how long to wait for another transaction that holds the same idempotency key.",
            c"-1 waits indefinitely, 0 does not wait. A call that would wait longer fails with SQLSTATE 55P03.",
            &WAIT_TIMEOUT,
            -1,
            i32::MAX,
            GucContext::Userset,
            GucFlags::UNIT_MS,
        );
    });
    unless_defined(c"idempotency.table_access", |name| {
        GucRegistry::define_enum_guc(
            name,
            c"Selects how calls access the extension's tables.",
            c"auto uses the table access method directly where the result is the same as with SQL; \
              spi always uses SQL.",
            &TABLE_ACCESS,
            GucContext::Suset,
            GucFlags::default(),
        );
    });
    unless_defined(c"idempotency.unknown_operations", |name| {
        GucRegistry::define_enum_guc(
            name,
            c"Allows or rejects operations that have no contract.",
            c"With refuse, a mistyped operation fails with SQLSTATE 22023.",
            &UNKNOWN_OPERATIONS,
            GucContext::Suset,
            GucFlags::default(),
        );
    });
    unless_defined(c"idempotency.track_counts", |name| {
        GucRegistry::define_bool_guc(
            name,
            c"Collects the counters of idempotency_metrics.",
            c"If off, the calls of the session are not counted.",
            &TRACK_COUNTS,
            GucContext::Suset,
            GucFlags::default(),
        );
    });
    unless_defined(c"idempotency.transactional_tests", |name| {
        GucRegistry::define_bool_guc(
            name,
            c"Allows a transaction to finish attempts that it has begun, for tests that roll back.",
            c"Such a transaction cannot commit: COMMIT fails with SQLSTATE 55000.",
            &TRANSACTIONAL_TESTS,
            GucContext::Userset,
            GucFlags::default(),
        );
    });
    setting::reserve_prefix(c"idempotency");
}

fn unless_defined(name: &'static CStr, define: impl FnOnce(&'static CStr)) {
    if !setting::is_defined(name) {
        define(name);
    }
}

/// How long to wait for the transaction that holds a key. `None` means no limit, which is the setting -1.
pub fn wait_timeout() -> Option<Duration> {
    u64::try_from(WAIT_TIMEOUT.get())
        .ok()
        .map(Duration::from_millis)
}

pub fn rejects_unknown_operations() -> bool {
    UNKNOWN_OPERATIONS.get() == UnknownOperations::Reject
}

/// Whether `idempotency.track_counts` is on, so that calls update the counters of `idempotency_metrics`.
pub fn counts_calls() -> bool {
    TRACK_COUNTS.get()
}

/// Whether `idempotency.transactional_tests` is on. The setting lets a test begin and finish an attempt in one
/// transaction, which must then roll back.
pub fn has_transactional_tests() -> bool {
    TRANSACTIONAL_TESTS.get()
}

/// Whether pg_readonly is preloaded. That extension makes a server read-only by rejecting SQL statements that write, so
/// it would miss writes made through direct table access.
pub fn has_pg_readonly() -> bool {
    thread_local! {
        /// Cached: `shared_preload_libraries` cannot change while the server runs.
        static IS_LOADED: OnceCell<bool> = const { OnceCell::new() };
    }
    let is_loaded = || {
        let libraries = setting::value(c"shared_preload_libraries").unwrap_or_default();
        String::from_utf8_lossy(&libraries).contains("pg_readonly")
    };
    IS_LOADED.with(|cached| *cached.get_or_init(is_loaded))
}

/// Whether `idempotency.table_access` disables direct table access, so that all tables are accessed through SQL.
pub fn table_access_is_spi() -> bool {
    TABLE_ACCESS.get() == TableAccess::Spi
}
