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
const REPEAT_INTERVAL_MS: c_int = 10;

/// The trigger depth of the statement that the timer applies to.
static TRIGGER_DEPTH: AtomicI32 = AtomicI32::new(0);

/// Set when the timer has requested a query cancel, and cleared when the resulting error is caught.
static CANCEL_REQUESTED: AtomicBool = AtomicBool::new(false);

#[derive(Clone, Copy)]
struct Deadline {
    time: pg_sys::TimestampTz,
    /// The trigger depth at which the deadline was set.
    depth: i32,
}

thread_local! {
    static TIMER_ID: OnceCell<c_int> = const { OnceCell::new() };
    /// The innermost active deadline.
    static DEADLINE: Cell<Option<Deadline>> = const { Cell::new(None) };
}

/// Returns the timer's ID, and registers the timer on first use.
fn timer_id() -> c_int {
    TIMER_ID.with(|timer| {
        *timer.get_or_init(|| {
            // SAFETY: the handler lives as long as the library, which is never unloaded.
            unsafe { unguarded::RegisterTimeout(unguarded::USER_TIMEOUT, expired) }
        })
    })
}

/// The timer's signal handler. Requests a query cancel if the backend is waiting for another transaction, unless the
/// wait is inside a trigger that began after the timer. Does nothing if a cancel is already pending, so that a user's
/// cancel is not mistaken for a timeout. The handler takes no locks, so the wait may end before the cancel is
/// processed; dropping [`TimerGuard`] then withdraws the request.
unsafe extern "C-unwind" fn expired() {
    // SAFETY: while MyProc is not null, it and `waitLock` point into mapped shared memory. pg_trigger_depth only reads
    // a variable.
    unsafe {
        // A FATAL error leaves the timer running while the backend exits, which clears MyProc.
        if pg_sys::MyProc.is_null()
            || pg_sys::QueryCancelPending != 0
            || unguarded::pg_trigger_depth(null_mut()).value() as i32
                != TRIGGER_DEPTH.load(Ordering::Relaxed)
        {
            return;
        }
        let lock = addr_of!((*pg_sys::MyProc).waitLock).read_volatile();
        if lock.is_null() {
            return;
        }
        let lock_type = addr_of!((*lock).tag.locktag_type).read_volatile();
        let transaction_waits = [
            LockTagType::LOCKTAG_TRANSACTION,
            LockTagType::LOCKTAG_SPECULATIVE_TOKEN,
            // When several backends wait for one row, the first holds the tuple lock and the others wait for that lock.
            LockTagType::LOCKTAG_TUPLE,
        ];
        if transaction_waits.contains(&lock_type.into()) {
            CANCEL_REQUESTED.store(true, Ordering::Relaxed);
            pg_sys::InterruptPending = 1;
            pg_sys::QueryCancelPending = 1;
        }
    }
}

/// Keeps the timer armed until dropped.
struct TimerGuard {
    outer_deadline: Option<Deadline>,
}

impl TimerGuard {
    /// Arms the timer to fire after `limit`. An enclosing guard's deadline is suspended until this guard is dropped.
    fn start(limit: Duration) -> Self {
        let microseconds = i64::try_from(limit.as_micros()).unwrap_or(i64::MAX);
        // SAFETY: the two functions only read the clock and the trigger depth, and raise no error.
        let deadline = unsafe {
            let time = pg_sys::GetCurrentTimestamp().saturating_add(microseconds);
            let depth = unguarded::pg_trigger_depth(null_mut()).value() as i32;
            Deadline { time, depth }
        };
        let outer_deadline = DEADLINE.replace(Some(deadline));
        reset_timer(Some(deadline));
        TimerGuard { outer_deadline }
    }

    /// Whether `raised` is the query cancel that the timer requested. If so, clears `CANCEL_REQUESTED`.
    fn take_timeout(&self, raised: &RaisedError) -> bool {
        raised.is_cancel() && CANCEL_REQUESTED.swap(false, Ordering::Relaxed)
    }
}

impl Drop for TimerGuard {
    // Stops the timer first, so that it requests no further cancel, and finally resumes the outer deadline, if any.
    // Raises no error, so it is safe during unwinding.
    fn drop(&mut self) {
        reset_timer(None);
        if CANCEL_REQUESTED.swap(false, Ordering::Relaxed) {
            // The wait ended before the cancel was processed, so withdraw the cancel.
            // SAFETY: writes a backend-local variable.
            unsafe { pg_sys::QueryCancelPending = 0 };
        }
        DEADLINE.set(self.outer_deadline);
        reset_timer(self.outer_deadline);
    }
}

/// Stops the timer, and starts it again if there is a `deadline`.
fn reset_timer(deadline: Option<Deadline>) {
    let timer = timer_id();
    // SAFETY: the timer is registered. Neither function raises an error. `false` is `keep_indicator`.
    unsafe {
        unguarded::disable_timeout(timer, false);
        if let Some(Deadline { time, depth }) = deadline {
            TRIGGER_DEPTH.store(depth, Ordering::Relaxed);
            unguarded::enable_timeout_every(timer, time, REPEAT_INTERVAL_MS);
        }
    }
}

/// Runs `wait`, which must have no side effects, and cancels its lock wait after `limit`. A zero limit skips `wait`.
fn wait_with_limit(limit: Option<Duration>, wait: impl FnOnce()) -> Wait {
    let Some(limit) = limit else {
        wait();
        return Wait::Ended;
    };
    if limit.is_zero() {
        return Wait::TimedOut;
    }
    let timer = TimerGuard::start(limit);
    let run_wait = || {
        wait();
        Ok(())
    };
    // The timer's cancel becomes `Err(())`, and any other error is rethrown.
    match errors::map_pg_error(run_wait, |raised| timer.take_timeout(raised).then_some(())) {
        Ok(()) => Wait::Ended,
        Err(()) => Wait::TimedOut,
    }
}

/// Waits until a transaction ends or `limit` passes (`None` for no limit). If it has ended, even a zero limit succeeds.
pub fn for_transaction(transaction: TransactionId, limit: Option<Duration>) -> Wait {
    if compat::has_ended(transaction) {
        return Wait::Ended;
    }
    // SAFETY: `XactLockTableWait` accepts a null relation and TID with `XLTW_None`, and releases the lock itself.
    wait_with_limit(limit, || unsafe {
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
    wait_with_limit(limit, || unsafe {
        pg_sys::SpeculativeInsertionWait(transaction, token);
    })
}

/// Runs `wait` in a subtransaction, so that the caller can continue after a timeout without raising an error. Rolling
/// back the subtransaction cleans up the canceled lock wait.
pub fn in_subtransaction<E>(wait: impl FnOnce() -> Result<Wait, E>) -> Result<Wait, E> {
    // Any `Err` makes the subtransaction roll back. `Err(None)` stands for a timeout, and `Err(Some(_))` for an error.
    let result = subtransaction::run(
        || match wait().map_err(Some)? {
            Wait::TimedOut => Err(None),
            other => Ok(other),
        },
        |raised| raised.rethrow(),
    );
    match result {
        Ok(outcome) => Ok(outcome),
        Err(None) => Ok(Wait::TimedOut),
        Err(Some(error)) => Err(error),
    }
}

/// Runs `f`, and cancels its waits for other transactions once `limit` has elapsed. Waits inside triggers are exempt. A
/// timeout returns the error `timed_out()`, which the caller must raise because nothing has been rolled back.
pub fn with_timeout<T, E>(
    limit: Duration,
    f: impl FnOnce() -> Result<T, E>,
    timed_out: impl Fn() -> E,
) -> Result<T, E> {
    // The timer sees only this backend's waits, so waits on other Citus nodes need a separate limit.
    let f = || citus::limit_remote_waits(limit, f, &timed_out);
    let timer = TimerGuard::start(limit);
    errors::map_pg_error(f, |raised| timer.take_timeout(raised).then(&timed_out))
}
