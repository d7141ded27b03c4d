//! The extension's tables. Rules ask one [`Store`], which finds and stores records and decides nothing.
//!
//! `heap` uses the table's access method where that provably does the same as SQL, and `spi` prepared
//! statements everywhere else. Both are parts of the one store.

pub mod contracts;
pub mod counters;
pub mod grants;
#[allow(unsafe_code)]
mod heap;
pub mod installation;
pub mod late_commit;
pub mod layout;
mod plans;
mod spi;
mod statements;

pub use heap::access_path::{self, *};
pub use late_commit as late;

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

/// The tables, for the length of one call.
pub struct Store<'a> {
    installation: Rc<Installation>,
    memory: Memory<'a>,
    /// Whether row security on `account` applies to the caller, who then acts for itself.
    row_security: OnceCell<bool>,
    /// The call has met another transaction that holds its key.
    has_waited: Cell<bool>,
    /// The transactions that wrote the records that this call has read.
    xmins: RefCell<Vec<u32>>,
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
    /// Opens the store of the installation that a function belongs to, for what is done by SQL alone.
    pub fn open(function: Oid, memory: Memory<'a>) -> Result<Self> {
        let installation = Installation::of(function)?;
        installation.account()?;
        Ok(Store {
            heap: HeapAccess::none(&installation),
            installation,
            memory,
            row_security: OnceCell::new(),
            has_waited: Cell::new(false),
            xmins: RefCell::default(),
        })
    }

    /// The same store for a call on a table of records, which may go past SQL.
    pub fn on(mut self, table: RecordTable) -> Result<Self> {
        self.heap = HeapAccess::to(&self.installation, table)?;
        Ok(self)
    }

    pub fn installation(&self) -> &Installation {
        &self.installation
    }

    /// Where what a call answers with is allocated.
    pub fn memory(&self) -> Memory<'a> {
        self.memory
    }

    /// The clock, in microseconds since 2000-01-01 00:00:00 UTC.
    pub fn now(&self) -> i64 {
        late_commit::now()
    }

    /// Remembers the `xmin` of a record that this call has read, so that a replay can wait for its commit.
    fn note_xmin(&self, xmin: u32) {
        let mut xmins = self.xmins.borrow_mut();
        if xmins.last() != Some(&xmin) {
            xmins.push(xmin);
        }
    }

    /// Returns and forgets the `xmin` of each record that this call has read.
    pub fn take_xmins(&self) -> Vec<u32> {
        self.xmins.take()
    }

    /// Raises where the transaction may not write.
    pub fn prevent_if_read_only(&self) {
        transaction::prevent_if_read_only(c"INSERT");
    }
}

/// Until when a call waits for another transaction that holds its key.
#[derive(Clone, Copy, Debug)]
pub struct Deadline {
    /// `None` is for ever.
    until: Option<Instant>,
}

impl Deadline {
    pub const NEVER: Deadline = Deadline { until: None };

    /// Counts from now; `None` is for ever.
    pub fn after(limit: Option<Duration>) -> Self {
        // A limit beyond what the clock can count is as good as for ever.
        Deadline {
            until: limit.and_then(|limit| Instant::now().checked_add(limit)),
        }
    }

    /// What is left; `None` is for ever.
    pub fn left(self) -> Option<Duration> {
        self.until
            .map(|until| until.saturating_duration_since(Instant::now()))
    }

    pub fn is_bounded(self) -> bool {
        self.until.is_some()
    }
}

/// A record to be inserted.
pub struct NewRecord<'r, 'a> {
    pub identity: Identity<'a>,
    pub request: &'r StoredRequest<'a>,
    /// Pending, or the result where it is known before the effect.
    pub result: &'r RecordResult<'a>,
    /// The account whose balance the same call moves afterwards: that locks it, as the check of the record's
    /// foreign key would.
    pub moved_account: Option<i64>,
    /// Until when another transaction that inserts the same key may be waited for.
    pub deadline: Deadline,
}

/// Which attempts are asked for, of those whose lease has expired.
pub struct StaleAttemptQuery<'r, 'a> {
    pub now: i64,
    pub operation: Option<Text<'a>>,
    /// Of which there is at least one; none for all.
    pub scopes: Option<&'r [Text<'a>]>,
    pub most: i64,
}

/// A message to be accepted.
pub struct NewMessage<'a> {
    pub message_id: Text<'a>,
    pub request: StoredRequest<'a>,
}

/// Messages of one subscriber to be accepted, each under an id of its own, in the order of the ids:
/// whoever takes two of them takes them in one order.
pub struct NewMessages<'r, 'a> {
    pub subscriber: Text<'a>,
    pub messages: &'r [NewMessage<'a>],
    /// Until when another transaction that inserts the same record may be waited for.
    pub deadline: Deadline,
}

/// A log whose messages have a position, as one subscriber reads it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stream<'a> {
    pub subscriber: Text<'a>,
    pub name: Text<'a>,
}

/// What came of waiting for another transaction that changes a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitResult {
    ForNobody,
    ForSomebody,
    /// It would have had to go on beyond the deadline; the caller then ends the call.
    TooLong,
}
