//! Reads and writes the extension's tables. The callers of [`Store`] decide whether a request is run, replayed or
//! rejected.
//!
//! The store has two access paths: `heap` calls the table access method where that is provably equivalent to SQL, and
//! `spi` runs prepared statements everywhere else. Neither uses the other: `records`, `accounts`, `attempts` and
//! `batch` try direct access, and fall back to SQL if that returns `Direct::NeedsSql`.

pub mod access_path;
mod accounts;
mod added_columns;
mod attempts;
mod batch;
pub mod contracts;
pub mod counters;
pub mod grants;
#[allow(unsafe_code)]
mod heap;
mod holder;
pub mod installation;
pub mod late_commit;
pub mod layout;
mod plans;
mod records;
mod rows;
mod shards;
mod spi;
mod statements;

pub use crate::pg::waiting::Wait;
pub use attempts::Author;

use crate::error::Result;
use crate::identity::{Identity, RecordTable};
use crate::pg::memory::Memory;
use crate::pg::transaction;
use crate::record::{RecordResult, StoredRequest};
use crate::store::heap::HeapAccess;
use crate::store::installation::Installation;
use crate::value::Text;
use core::cell::{Cell, OnceCell, RefCell};
use pgrx::pg_sys::Oid;
use std::rc::Rc;
use std::time::{Duration, Instant};

/// Access to the tables for the duration of one call.
pub struct Store<'a> {
    installation: Rc<Installation>,
    memory: Memory<'a>,
    /// Whether row security on `account` applies to the caller. If so, statements on `account` run as the caller
    /// instead of the table owner.
    row_security: OnceCell<bool>,
    /// Whether a wait for another transaction has been counted for this call. The metrics count at most one wait per
    /// call.
    has_waited: Cell<bool>,
    /// The `xmin` of each record that this call has read. A replay waits until those transactions are durable.
    xmins: RefCell<Vec<u32>>,
    /// False if the call only inspects records, and so need not wait for a shard move on Citus.
    may_write: bool,
    /// The record table that the call uses.
    table: Option<RecordTable>,
    /// Whether the call's key had no index entry at the last lookup.
    was_absent: Cell<bool>,
    heap: HeapAccess<'a>,
}

impl Drop for Store<'_> {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            self.close();
        }
    }
}

impl<'a> Store<'a> {
    /// Opens the store for the extension schema that contains `function`, and fails if that has no table `account`. The
    /// store uses SQL until [`Store::for_table`] enables direct access.
    pub fn open(function: Oid, memory: Memory<'a>) -> Result<Self> {
        let installation = Installation::lookup(function)?;
        installation.account()?;
        Ok(Store {
            heap: HeapAccess::disabled(&installation, memory),
            installation,
            memory,
            row_security: OnceCell::new(),
            has_waited: Cell::new(false),
            xmins: RefCell::default(),
            may_write: true,
            table: None,
            was_absent: Cell::new(false),
        })
    }

    /// Sets the record table that the call uses, and enables direct access to it if that is equivalent to SQL.
    pub fn for_table(mut self, table: RecordTable) -> Result<Self> {
        self.table = Some(table);
        let is_direct = self.heap.enable(table)?;
        access_path::set_last(if is_direct { "direct" } else { "spi" });
        Ok(self)
    }

    /// Like [`Store::for_table`], for a batch of messages. Above READ COMMITTED, a batch uses SQL: direct access
    /// inserts it without a lookup, and would miss a deleted record that the transaction's snapshot still sees.
    pub fn for_batch(mut self) -> Result<Self> {
        if !transaction::uses_xact_snapshot() {
            return self.for_table(RecordTable::Messages);
        }
        self.table = Some(RecordTable::Messages);
        access_path::set_last("spi");
        Ok(self)
    }

    /// Declares that the call writes no records, so that on Citus it does not lock shards or wait for a shard move.
    pub fn for_inspection(mut self) -> Self {
        self.may_write = false;
        self
    }

    /// Closes the tables that this call has kept open. This releases the lock on the index of any table that was opened
    /// only for reading.
    pub fn close(&self) {
        self.heap.close();
    }

    pub fn installation(&self) -> &Installation {
        &self.installation
    }

    /// The memory context for the call's results.
    pub fn memory(&self) -> Memory<'a> {
        self.memory
    }

    /// The current time, in microseconds since 2000-01-01 UTC. [`late_commit`] notes it, to detect a delayed commit.
    pub fn now(&self) -> i64 {
        late_commit::now()
    }

    /// Remembers the `xmin` of a record that this call has read, so that a replay can wait until that transaction's
    /// commit is durable.
    pub fn note_xmin(&self, xmin: u32) {
        let mut xmins = self.xmins.borrow_mut();
        if xmins.last() != Some(&xmin) {
            xmins.push(xmin);
        }
    }

    /// Returns the `xmin` of each record that this call has read, and clears the list.
    pub fn take_xmins(&self) -> Vec<u32> {
        self.xmins.take()
    }

    /// Raises 25006 in a read-only transaction.
    pub fn prevent_if_read_only(&self) {
        transaction::prevent_if_read_only(c"INSERT");
    }
}

/// The time at which a call stops waiting for other transactions.
#[derive(Clone, Copy, Debug)]
pub struct Deadline {
    /// The time at which waits end, or `None` for no limit.
    until: Option<Instant>,
}

impl Deadline {
    pub const NEVER: Deadline = Deadline { until: None };

    /// The deadline `limit` from now; `None` means no limit.
    pub fn after(limit: Option<Duration>) -> Self {
        // A limit that overflows the clock counts as no limit.
        Deadline {
            until: limit.and_then(|limit| Instant::now().checked_add(limit)),
        }
    }

    /// The remaining time; `None` means no limit.
    pub fn remaining(self) -> Option<Duration> {
        self.until
            .map(|until| until.saturating_duration_since(Instant::now()))
    }

    pub fn is_finite(self) -> bool {
        self.until.is_some()
    }
}

pub struct NewRecord<'r, 'a> {
    pub identity: Identity<'a>,
    pub request: &'r StoredRequest<'a>,
    /// The initial result: pending, or the predicted result of the effect.
    pub result: &'r RecordResult<'a>,
    /// The account whose balance the call will update after this insert, if any. That update locks the account's row,
    /// so at READ COMMITTED a direct insert can skip the foreign key check.
    pub updated_account: Option<i64>,
    /// Limits the wait for a concurrent insert of the same key.
    pub deadline: Deadline,
}

/// A record that a batch inserts.
pub type BatchRecord<'a> = (Identity<'a>, StoredRequest<'a>, RecordResult<'a>);

/// The filter and limit for listing attempts whose lease has expired.
pub struct StaleAttemptQuery<'r, 'a> {
    pub now: i64,
    pub operation: Option<Text<'a>>,
    /// The scopes to search: a non-empty list, or `None` for all scopes.
    pub scopes: Option<&'r [Text<'a>]>,
    pub max_rows: i64,
}

pub struct NewMessage<'a> {
    pub message_id: Text<'a>,
    pub request: StoredRequest<'a>,
}

/// New messages of one subscriber. Their IDs are distinct and sorted, so that two batches cannot deadlock.
pub struct NewMessages<'r, 'a> {
    pub subscriber: Text<'a>,
    pub messages: &'r [NewMessage<'a>],
    /// Limits the wait for concurrent inserts of the same IDs.
    pub deadline: Deadline,
}

/// Identifies an ordered message stream and the subscriber that reads it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stream<'a> {
    pub subscriber: Text<'a>,
    pub name: Text<'a>,
}
