//! Makes a write to a shard on another Citus node commit atomically with a write on this node.
//!
//! Citus uses two-phase commit only if it has written through more than one connection, or to a local shard. Citus does
//! not notice writes to ordinary tables, so it would commit on a single worker before the local commit, which can still
//! fail. No setting forces two-phase commit, but Citus always uses it after an INSERT ... SELECT that is executed
//! through COPY. This module runs such an insert with zero rows, so that no other node is contacted.

use crate::pg::spi::Connection;
use crate::pg::{extension, roles, setting, transaction};
use core::cell::Cell;
use core::ffi::CStr;
use pgrx::pg_sys::{self, Oid};
use std::ffi::CString;

/// The target of the zero-row insert that forces two-phase commit: a table that Citus manages. The insert blocks moves
/// of that table's shards until the commit ends.
pub struct EmptyInsert {
    pub table: Oid,
    /// The column to insert into, which must be the distribution column if the table has one. The name is written into
    /// the statement unquoted.
    pub column: &'static str,
}

#[derive(Default)]
enum CommitState {
    /// The transaction has not written to any shard of the extension's tables.
    #[default]
    Unaffected,
    MayBeOnePhase(EmptyInsert),
    TwoPhase,
}

thread_local! {
    static COMMIT_STATE: Cell<CommitState> = const { Cell::new(CommitState::Unaffected) };
}

/// Records that the transaction may have written to a shard on another node. For the transaction's first shard write,
/// calls `insert` for the target of the zero-row insert with which [`require_atomic_commit`] forces two-phase commit.
pub fn note_remote_write(insert: impl FnOnce() -> EmptyInsert) {
    COMMIT_STATE.set(match COMMIT_STATE.take() {
        CommitState::Unaffected => CommitState::MayBeOnePhase(insert()),
        unchanged => unchanged,
    });
}

/// Records that Citus has written to a local shard in this backend, after which it uses two-phase commit by itself.
pub fn note_local_write() {
    COMMIT_STATE.set(CommitState::TwoPhase);
}

/// Clears the record of shard writes. Called at the end of each transaction.
pub fn clear_writes() {
    COMMIT_STATE.take();
}

/// Forces two-phase commit if the transaction may have written both on another node and on this one. A transaction
/// without an ID has written nothing here, so it needs none.
///
/// Must run before Citus's pre-commit callback. Calling it from this library's callback ensures that order, because
/// callbacks run in reverse order of registration and Citus is always loaded first.
pub fn require_atomic_commit() {
    if let CommitState::MayBeOnePhase(insert) = COMMIT_STATE.take()
        && transaction::has_id()
    {
        insert.run();
    }
}

impl EmptyInsert {
    /// Runs an INSERT of no rows as the table's owner, which makes Citus use two-phase commit.
    fn run(&self) {
        // If the table no longer exists, this transaction has dropped it, and the DROP has already forced two-phase
        // commit.
        let Some(owner) = extension::owner_of(self.table) else {
            return;
        };
        let (table, column) = (qualified_name(self.table), self.column);
        let text =
            format!("INSERT INTO {table} ({column}) SELECT (NULL::{table}).{column} WHERE false");
        let text = CString::new(text).unwrap_or_default();
        // With this setting on, Citus would contact the first worker to take a lock when the target is a reference
        // table.
        let settings = [(
            c"citus.allow_modifications_from_workers_to_replicated_tables",
            c"off",
        )];
        let insert = || {
            let _connection = Connection::open();
            // SAFETY: SPI is connected, and the text is NUL-terminated. `XactReadOnly` is cleared because the
            // transaction may have become read-only after its writes. Clearing the flag is harmless: the statement
            // inserts no rows, and if it fails, the next transaction resets the flag.
            unsafe {
                let is_read_only = core::ptr::replace(&raw mut pg_sys::XactReadOnly, false);
                pg_sys::SPI_execute(text.as_ptr(), false, 0);
                pg_sys::XactReadOnly = is_read_only;
            }
        };
        transaction::with_snapshot(|_| roles::as_owner(owner, || setting::with(&settings, insert)));
    }
}

fn qualified_name(table: Oid) -> String {
    // SAFETY: the table exists, and this transaction has used it. Each function returns a NUL-terminated string.
    unsafe {
        let schema = pg_sys::get_namespace_name(pg_sys::get_rel_namespace(table));
        let name = pg_sys::quote_qualified_identifier(schema, pg_sys::get_rel_name(table));
        CStr::from_ptr(name).to_string_lossy().into_owned()
    }
}
