//! Lists in `idempotency_late_transaction` the transactions that commit long after the timestamps in their records.
//!
//! Retention is measured from the time when a record became visible, but a row does not store its commit time. A purge
//! therefore looks up the record's timestamp and `xmin` in that table.

use crate::pg::memory::allocator;
use crate::pg::spi::{self, StatementRun};
use crate::pg::{roles, transaction};
use crate::store::installation::Installation;
use crate::store::plans::{self, RunAs};
use crate::store::statements::Action;
use crate::value::Value;
use core::cell::Cell;

/// A commit is late if it comes at least this many microseconds after the transaction's earliest record timestamp.
const LATE_MICROS: i64 = 1_000_000;

thread_local! {
    /// The earliest result of [`now`] in this transaction, which is the earliest timestamp that its records can have.
    /// `transaction_timestamp()` is unsuitable, because all transactions in one client message share that value.
    static EARLIEST_TIME: Cell<Option<i64>> = const { Cell::new(None) };
    /// Whether this transaction has written a record.
    static HAS_WRITTEN: Cell<bool> = const { Cell::new(false) };
}

/// Returns the current time for a record's timestamp, in microseconds since 2000-01-01 UTC, and remembers the earliest
/// result in `EARLIEST_TIME`. Setting that at the first write would be too late, because a call can wait between taking
/// the timestamp and writing the record.
pub fn now() -> i64 {
    let now = transaction::clock();
    if EARLIEST_TIME.get().is_none_or(|earliest| now < earliest) {
        EARLIEST_TIME.set(Some(now));
    }
    now
}

/// Notes that this transaction has written a record, so that [`insert_if_late`] checks whether it commits late.
pub fn note_write() {
    HAS_WRITTEN.set(true);
    if EARLIEST_TIME.get().is_none() {
        now(); // Sets `EARLIEST_TIME`.
    }
}

/// Resets the state at the end of a transaction.
pub fn clear() {
    EARLIEST_TIME.set(None);
    HAS_WRITTEN.set(false);
}

/// Adds the transaction to `idempotency_late_transaction` if it wrote records and commits late. PREPARE TRANSACTION
/// (`is_prepared`) always counts as late. This runs before every commit, so the cheapest tests come first.
pub fn insert_if_late(is_prepared: bool) {
    let (true, Some(earliest_time)) = (HAS_WRITTEN.get(), EARLIEST_TIME.get()) else {
        return;
    };
    let is_late = is_prepared || transaction::clock() - earliest_time >= LATE_MICROS;
    // A transaction that became read-only cannot insert the row, and a transaction without an ID has written no record.
    if is_late
        && transaction::has_id()
        && !transaction::is_read_only()
        && let Some(installation) = Installation::last_used()
    {
        insert_transaction_ids(&installation, is_prepared, earliest_time);
    }
}

/// Inserts the IDs of this transaction and its subtransactions into `idempotency_late_transaction`, if that exists.
/// `seen_at` is the commit time, or NULL for a prepared transaction, whose commit time is not known yet.
fn insert_transaction_ids(installation: &Installation, is_prepared: bool, earliest_time: i64) {
    let Ok(table) = installation.late_transactions() else {
        return;
    };
    let mut ids = Vec::new();
    for id in transaction::ids() {
        let element = format!("{id},");
        allocator::reserve(|| ids.try_reserve(element.len()));
        ids.extend_from_slice(element.as_bytes());
    }
    ids.pop(); // Removes the last comma.
    transaction::with_snapshot(|memory| {
        let seen_at = if is_prepared {
            Value::Null
        } else {
            Value::Timestamp(transaction::clock())
        };
        let arguments = [
            Value::Text(memory.text(&ids)),
            seen_at,
            Value::Timestamp(earliest_time),
        ];
        let run = StatementRun {
            arguments: &arguments,
            result_types: &[],
            table: installation.named_table(table),
        };
        let plan = |connection: &_| {
            plans::lookup(connection, installation, Action::InsertLate, RunAs::Owner)
        };
        // An error returned here means that `idempotency_late_transaction` was replaced concurrently. It can be
        // ignored, because purges no longer read the old table.
        drop(roles::as_owner(table.owner, || {
            spi::execute(memory, plan, &run)
        }));
    });
}

#[cfg(any(test, feature = "pg_test"))]
#[pgrx::pg_schema]
mod tests {
    use pgrx::prelude::*;

    #[pg_test]
    fn a_late_period_covers_records_from_before_a_clock_step() {
        let check = |sql| assert_eq!(Spi::get_one::<bool>(sql), Ok(Some(true)), "{sql}");
        check("SELECT accept_message('s', 'late')");
        // As if the clock had stepped back by an hour after the transaction began.
        super::EARLIEST_TIME.set(Some(super::now() - 3_600_000_000));
        super::insert_if_late(false);
        check("SELECT started_at < now() - interval '59 min' FROM idempotency_late_transaction");
    }
}
