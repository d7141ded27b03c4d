//! Waits with a timeout for the transaction that holds a request key.
//!
//! The waits are ordinary lock waits, with deadlock detection, and a dedicated timer cancels them. `lock_timeout` is
//! unsuitable because it would also cancel waits in triggers and foreign key checks, and a free key would then be
//! reported as in progress. The timer cancels a wait only if the wait is for another transaction and
//! `pg_trigger_depth()` is the same as when the timer was started. See the isolation tests `wait_timeout_and_triggers`
//! and `wait_timeout_and_the_servers_own`.

use crate::pg::errors::{self, RaisedError};
use crate::pg::{citus, compat, subtransaction, unguarded};
use core::cell::{Cell, OnceCell};
use core::ffi::c_int;
use core::ptr::{addr_of, null_mut};
use core::sync::atomic::{AtomicBool, AtomicI32, Ordering};
use core::time::Duration;
use pgrx::pg_sys::{self, LockTagType, TransactionId};

/// The result of a wait for another transaction.
#[must_use]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wait {
    /// There was no transaction to wait for.
    NotNeeded,
    Ended,
    /// The time limit passed. Only an abort cleans up a canceled lock wait, so the caller must raise an error, unless
    /// the wait ran inside [`in_subtransaction`].
    TimedOut,
}

/// The interval at which the timer fires again after the deadline, in milliseconds. Without repetition, a lock wait
/// that begins after the deadline would never be canceled.
const AGAIN_MS: c_int = 10;

/// The trigger depth of the statement that the timer applies to.
static DEPTH: AtomicI32 = AtomicI32::new(0);

/// Set when the timer has requested a query cancel, and cleared when the resulting error is caught.
static ENDED: AtomicBool = AtomicBool::new(false);

/// A deadline, and the trigger depth at which it was set.
type Set = (pg_sys::TimestampTz, i32);

thread_local! {
    /// The timer's `TimeoutId`.
    static TIMER: OnceCell<c_int> = const { OnceCell::new() };
    /// The innermost active deadline.
    static CURRENT: Cell<Option<Set>> = const { Cell::new(None) };
}

fn timer() -> c_int {
    TIMER.with(|timer| {
        *timer.get_or_init(|| {
            // SAFETY: the handler lives as long as the library, which is never unloaded.
            unsafe { unguarded::RegisterTimeout(unguarded::USER_TIMEOUT, expired) }
        })
    })
}

/// The timer's handler. Requests a query cancel if the backend is waiting for another transaction at trigger depth
/// `DEPTH`. It runs in a signal handler and takes no locks, so the request can come just after the wait has ended.
unsafe extern "C-unwind" fn expired() {
    // SAFETY: while MyProc is not null, it and `waitLock` point into mapped shared memory. pg_trigger_depth only reads
    // a variable.
    unsafe {
        // A FATAL error leaves the timer running while the backend exits, which clears MyProc.
        if pg_sys::MyProc.is_null()
            || pg_sys::QueryCancelPending != 0
            || unguarded::pg_trigger_depth(null_mut()).value() as i32
                != DEPTH.load(Ordering::Relaxed)
        {
            return;
        }
        let lock = addr_of!((*pg_sys::MyProc).waitLock).read_volatile();
        if lock.is_null() {
            return;
        }
        let waits_for = addr_of!((*lock).tag.locktag_type).read_volatile();
        if [
            LockTagType::LOCKTAG_TRANSACTION,
            LockTagType::LOCKTAG_SPECULATIVE_TOKEN,
            // When several backends wait for one row, the first holds the tuple lock and the others wait for that lock.
            LockTagType::LOCKTAG_TUPLE,
        ]
        .contains(&waits_for.into())
        {
            ENDED.store(true, Ordering::Relaxed);
            pg_sys::InterruptPending = 1;
            pg_sys::QueryCancelPending = 1;
        }
    }
}

/// Keeps the timer armed until dropped.
struct Limit {
    before: Option<Set>,
}

impl Limit {
    fn set(limit: Duration) -> Self {
        let limit = i64::try_from(limit.as_micros()).unwrap_or(i64::MAX);
        // SAFETY: the two functions only read the clock and the trigger depth, and raise no error.
        let set = unsafe {
            let at = pg_sys::GetCurrentTimestamp().saturating_add(limit);
            (at, unguarded::pg_trigger_depth(null_mut()).value() as i32)
        };
        let before = CURRENT.replace(Some(set));
        arm(Some(set));
        Limit { before }
    }

    /// Whether `raised` is the query cancel that the timer requested. If so, clears `ENDED`.
    fn has_ended(&self, raised: &RaisedError) -> bool {
        raised.is_cancel() && ENDED.swap(false, Ordering::Relaxed)
    }
}

impl Drop for Limit {
    // Raises no error, so it is safe during unwinding.
    fn drop(&mut self) {
        arm(None);
        if ENDED.swap(false, Ordering::Relaxed) {
            // The wait ended before the cancel was processed, so withdraw the cancel.
            //
            // SAFETY: writes a backend-local variable.
            unsafe { pg_sys::QueryCancelPending = 0 };
        }
        CURRENT.set(self.before);
        arm(self.before);
    }
}

fn arm(set: Option<Set>) {
    let timer = timer();
    // SAFETY: the timer is registered. Neither function raises an error.
    unsafe {
        unguarded::disable_timeout(timer, false);
        if let Some((at, depth)) = set {
            DEPTH.store(depth, Ordering::Relaxed);
            unguarded::enable_timeout_every(timer, at, AGAIN_MS);
        }
    }
}

/// Runs `wait`, which must have no side effects, and cancels its lock wait when the limit has passed.
fn within(limit: Option<Duration>, wait: impl FnOnce()) -> Wait {
    let Some(limit) = limit else {
        wait();
        return Wait::Ended;
    };
    if limit.is_zero() {
        return Wait::TimedOut;
    }
    let limit = Limit::set(limit);
    let waited = || {
        wait();
        Ok::<(), ()>(())
    };
    errors::map_pg_error(waited, |raised| limit.has_ended(raised).then_some(()))
        .map_or(Wait::TimedOut, |()| Wait::Ended)
}

/// Waits until a transaction ends, or until the limit passes (`None` for no limit).
pub fn for_transaction(transaction: TransactionId, limit: Option<Duration>) -> Wait {
    if compat::has_ended(transaction) {
        return Wait::Ended;
    }
    // SAFETY: `XactLockTableWait` accepts a null relation and TID with `XLTW_None`, and releases the lock that it waits
    // for.
    within(limit, || unsafe {
        pg_sys::XactLockTableWait(
            transaction,
            null_mut(),
            null_mut(),
            pg_sys::XLTW_Oper::XLTW_None,
        );
    })
}

/// Like [`for_transaction`], but waits only until the transaction completes its speculative insertion (ON CONFLICT).
/// The wait is brief, unless that insertion is itself waiting on an index that a user added to the table.
pub fn for_speculation(transaction: TransactionId, token: u32, limit: Option<Duration>) -> Wait {
    // SAFETY: `SpeculativeInsertionWait` only waits for the lock on the insertion's token, and releases it.
    within(limit, || unsafe {
        pg_sys::SpeculativeInsertionWait(transaction, token);
    })
}

/// Runs `wait` in a subtransaction, so that the caller can continue after a timeout without raising an error. Rolling
/// back the subtransaction cleans up the canceled lock wait.
pub fn in_subtransaction<E>(wait: impl FnOnce() -> Result<Wait, E>) -> Result<Wait, E> {
    let waited = subtransaction::run(
        || match wait().map_err(Some)? {
            Wait::TimedOut => {
                errors::flush_error_state();
                // An `Err` makes the subtransaction roll back.
                Err(None)
            }
            result => Ok(result),
        },
        |raised| raised.rethrow(),
    );
    waited.or_else(|error| error.map_or(Ok(Wait::TimedOut), Err))
}

/// Runs `f`, and cancels its waits for other transactions once `limit` has elapsed. Waits inside triggers are exempt. A
/// timeout returns the error `timed_out()`, which the caller must raise because nothing has been rolled back.
pub fn with_timeout<T, E>(
    limit: Duration,
    f: impl FnOnce() -> Result<T, E>,
    timed_out: impl Fn() -> E,
) -> Result<T, E> {
    let f = || citus::limit_remote_waits(limit, f, &timed_out);
    let limit = Limit::set(limit);
    errors::map_pg_error(f, |raised| limit.has_ended(raised).then(&timed_out))
}
