//! Waits until other transactions' commits are as durable as `synchronous_commit` requires.
//!
//! A commit can be visible before it is durable, either because it was asynchronous or because its wait for the
//! synchronous standbys was interrupted by a cancel, termination or restart. This module never assigns a transaction ID
//! or writes a WAL record.

mod horizon;
mod standbys;
mod wal;

use core::cell::Cell;
use core::time::Duration;
use horizon::Horizon;
use pgrx::pg_sys::{self, SyncCommitLevel, XLogRecPtr};
use standbys::Confirmation;

/// A placeholder for an `xmin` that could not be read. The row's commit is then unknown, so [`wait`] waits until all
/// WAL written so far is durable.
pub const UNKNOWN_XMIN: u32 = 0;

/// The durability that a caller requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// The level of the session's `synchronous_commit`.
    Session,
    /// The level of the session's `synchronous_commit`, but at least `on`.
    Synchronous,
}

/// How far WAL must have progressed to count as durable.
#[derive(Clone, Copy)]
enum Level {
    LocalFlush,
    Standbys(Confirmation),
}

impl Level {
    /// Returns the required level, or `None` if no wait is needed: either the caller accepts asynchronous commits, or
    /// this server is a standby.
    fn required_for(durability: Durability) -> Option<Self> {
        // SAFETY: reads a configuration parameter and the recovery state.
        let (setting, is_standby) = unsafe {
            (
                pg_sys::synchronous_commit as u32,
                pg_sys::RecoveryInProgress(),
            )
        };
        // The levels are numbered in order of increasing durability, and `REMOTE_FLUSH` is the value `on`.
        let minimum = match durability {
            Durability::Session => SyncCommitLevel::SYNCHRONOUS_COMMIT_OFF,
            Durability::Synchronous => SyncCommitLevel::SYNCHRONOUS_COMMIT_REMOTE_FLUSH,
        };
        if is_standby {
            return None;
        }
        Some(match setting.max(minimum) {
            SyncCommitLevel::SYNCHRONOUS_COMMIT_OFF => return None,
            SyncCommitLevel::SYNCHRONOUS_COMMIT_LOCAL_FLUSH => Level::LocalFlush,
            _ if !standbys::are_required() => Level::LocalFlush,
            SyncCommitLevel::SYNCHRONOUS_COMMIT_REMOTE_WRITE => {
                Level::Standbys(Confirmation::Write)
            }
            SyncCommitLevel::SYNCHRONOUS_COMMIT_REMOTE_FLUSH => {
                Level::Standbys(Confirmation::Flush)
            }
            _ => Level::Standbys(Confirmation::Apply),
        })
    }

    /// Whether WAL is durable at this level up to `lsn`.
    fn has_reached(self, lsn: XLogRecPtr) -> bool {
        match self {
            Level::LocalFlush => wal::flush_position() >= lsn,
            Level::Standbys(confirmation) => standbys::have_confirmed(confirmation, lsn),
        }
    }

    /// The level's index in [`CACHES`].
    fn index(self) -> usize {
        match self {
            Level::LocalFlush => 0,
            Level::Standbys(confirmation) => 1 + confirmation as usize,
        }
    }
}

/// The transactions whose commits this session knows to be durable at one [`Level`]. Replaying a response that one of
/// them stored needs neither a lookup in `pg_xact` nor a round trip to a standby.
#[derive(Default)]
struct Cache {
    durable: Horizon,
    /// A newer set of ended transactions, and the WAL insert position when the set was computed. The set replaces
    /// `durable` once WAL is durable up to that position.
    candidate: Option<(Horizon, XLogRecPtr)>,
}

thread_local! {
    static CACHES: [Cell<Cache>; 4] = Default::default();
}

impl Cache {
    /// Extends `durable` as far as possible without waiting. Promotes the pending candidate if its WAL is durable. If
    /// no candidate remains, creates one, and tries to promote it too, because its WAL may already be durable.
    fn advance(&mut self, level: Level, next_xid: u64) {
        self.promote_candidate(level);
        if self.candidate.is_none() {
            // Take the snapshot first, so that every commit visible in the snapshot precedes the WAL position.
            let horizon = Horizon::now(next_xid);
            self.candidate = Some((horizon, wal::insert_position()));
            self.promote_candidate(level);
        }
    }

    /// Replaces `durable` with the candidate, if WAL is durable at `level` up to its position.
    fn promote_candidate(&mut self, level: Level) {
        if let Some((horizon, _)) = self.candidate.take_if(|(_, lsn)| level.has_reached(*lsn)) {
            self.durable = horizon;
        }
    }
}

/// Waits until the commits of the transactions in `xmins` are durable. `xmins` holds the `xmin` of each row that the
/// caller has read; the current transaction is ignored. Returns false if the standbys have not confirmed the commits
/// within `limit`. Raises an error if the statement is canceled.
pub fn wait(xmins: Vec<u32>, durability: Durability, limit: Option<Duration>) -> bool {
    let Some(level) = Level::required_for(durability) else {
        return true;
    };
    let Some(last_commit) = last_commit_to_wait_for(xmins, level) else {
        return true;
    };
    // Only asynchronous commits need this flush: synchronous commits were flushed before they became visible.
    wal::flush(last_commit);
    match level {
        Level::LocalFlush => true,
        // `last_commit` covers only asynchronous commits, so the standbys must confirm all WAL that is flushed by now.
        Level::Standbys(confirmation) => {
            standbys::wait(confirmation, wal::position_for_standbys(), limit)
        }
    }
}

/// Returns `None` if no transaction in `xmins` needs a wait: each is known to be durable at `level`, or is the current
/// transaction, whose rows become durable with its commit. Otherwise returns the WAL position to flush for the others.
/// That can be zero, because `pg_xact` tracks only the positions of asynchronous commits.
fn last_commit_to_wait_for(mut xmins: Vec<u32>, level: Level) -> Option<XLogRecPtr> {
    if xmins.contains(&UNKNOWN_XMIN) {
        return Some(wal::insert_position());
    }
    // SAFETY: `ReadNextFullTransactionId` takes the lock that protects the shared counter.
    let next_xid = unsafe { pg_sys::ReadNextFullTransactionId() }.value;
    let is_durable = |cache: &Cache, xid| cache.durable.contains(horizon::widen(xid, next_xid));
    CACHES.with(|caches| {
        // If an error is raised before the cache is put back, the next call starts with an empty cache.
        let mut cache = caches[level.index()].take();
        xmins.retain(|&xid| !is_durable(&cache, xid) && !is_current(xid));
        // The cache may be outdated. Refreshing it takes a snapshot, so do that only after a miss, and check again.
        if !xmins.is_empty() {
            cache.advance(level, next_xid);
            xmins.retain(|&xid| !is_durable(&cache, xid));
        }
        caches[level.index()].set(cache);
    });
    let commits = xmins
        .iter()
        .map(|&xid| wal::async_commit_position(xid, next_xid));
    commits.max()
}

/// Whether `xid` is the current transaction or one of its subtransactions.
pub fn is_current(xid: u32) -> bool {
    // SAFETY: searches the backend's own transaction state, and accepts any value.
    unsafe { pg_sys::TransactionIdIsCurrentTransactionId(xid.into()) }
}

/// The `xmin` of a row.
///
/// # Safety
/// `slot` holds a row that was fetched from a heap table.
pub unsafe fn xmin(slot: *mut pg_sys::TupleTableSlot) -> u32 {
    // SAFETY: the slots of a heap table begin with a HeapTupleTableSlot, whose tuple is set by the fetch.
    unsafe {
        let tuple = (*slot.cast::<pg_sys::HeapTupleTableSlot>()).tuple;
        (*(*tuple).t_data).t_choice.t_heap.t_xmin.into_inner()
    }
}
