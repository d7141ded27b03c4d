//! Noting transactions whose records can be seen much later than their times say.
//!
//! Retention counts from when a record could first be seen, and nothing in a row tells when its
//! transaction was committed.

use crate::pg::spi::{self, StatementRun};
use crate::pg::{roles, transaction};
use crate::store::installation::Installation;
use crate::store::plans::{self, RunAs};
use crate::store::statements::{purge, Action};
use crate::value::Value;
use core::cell::Cell;

/// How long after the first time that a record may bear a transaction may commit without being late, in
/// microseconds. A second does not matter to a retention.
const LATE: i64 = 1_000_000;

thread_local! {
    /// The first time that this transaction has taken, and a record of it may bear. The server's own time of a
    /// transaction's begin is that of the client's message, which may have brought many transactions.
    static FIRST_TIME: Cell<Option<i64>> = const { Cell::new(None) };
    /// Whether this transaction has written a record.
    static HAS_WRITTEN: Cell<bool> = const { Cell::new(false) };
}

/// The time now, for a record that this transaction may write only after a wait.
pub fn now() -> i64 {
    let now = transaction::clock();
    if FIRST_TIME.get().is_none() {
        FIRST_TIME.set(Some(now));
    }
    now
}

/// A record is written in this transaction, with a time of [`now`] or a later one.
pub fn note_write() {
    HAS_WRITTEN.set(true);
    if FIRST_TIME.get().is_none() {
        now();
    }
}

/// The end of a transaction.
pub fn clear() {
    FIRST_TIME.set(None);
    HAS_WRITTEN.set(false);
}

/// Notes this transaction if it has written records and ends late, or is prepared and may do so. Called
/// before each transaction of the session ends, so that it first asks what is asked fastest.
pub fn note(is_prepared: bool) {
    let (true, Some(first_time)) = (HAS_WRITTEN.get(), FIRST_TIME.get()) else {
        return;
    };
    let is_late = is_prepared || transaction::clock() - first_time >= LATE;
    // What has become read-only since it wrote can write no more. What has no number has written nothing:
    // a record may have been there already.
    if is_late && transaction::has_id() && !transaction::is_read_only() {
        if let Some(installation) = Installation::used_last() {
            note_in(&installation, is_prepared);
        }
    }
}

fn note_in(installation: &Installation, is_prepared: bool) {
    let Ok(table) = installation.late_transactions() else {
        return;
    };
    let numbers: Vec<String> = transaction::ids().iter().map(ToString::to_string).collect();
    transaction::with_snapshot(|memory| {
        let seen_at = if is_prepared {
            Value::Null
        } else {
            Value::Timestamp(transaction::clock())
        };
        let run = StatementRun {
            arguments: &[
                Value::Text(memory.text(numbers.join(",").as_bytes())),
                seen_at,
            ],
            answer: &[],
            table: installation.named(table),
        };
        let statement =
            purge::has_ranges(table.oid).then(|| purge::note_late(&installation.schema));
        let plan = |connection: &_| match &statement {
            Some(statement) => plans::of_statement(connection, installation, statement),
            None => plans::of(connection, installation, Action::NoteLate, RunAs::Owner),
        };
        // One that means another table by now is nobody's that a purge asks.
        drop(roles::as_owner(table.owner, || {
            spi::execute(memory, plan, &run)
        }));
    });
}
