//! Waiting for whoever holds a key, no longer than a limit of our own.
//!
//! The wait is the server's own, in its queue and under its deadlock detection; a timer ends it. `lock_timeout`
//! would also end what a trigger or a foreign key of the same insert waits for: a call whose key is free would be
//! refused as one whose request is in progress. So the timer ends nothing but a wait for another transaction, by
//! the very statement that it was set for, and no setting is touched. `tests/isolation/specs/transaction` shows it in
//! `wait_timeout_and_triggers` and `wait_timeout_and_the_servers_own`.

use crate::pg::errors::{self, RaisedError};
use crate::pg::{citus, subtransaction, unguarded, versions};
use core::cell::{Cell, OnceCell};
use core::ffi::c_int;
use core::ptr::{addr_of, null_mut};
use core::sync::atomic::{AtomicBool, AtomicI32, Ordering};
use core::time::Duration;
use pgrx::pg_sys::{self, LockTagType, TransactionId};

/// How often is looked, after a limit has passed, for a wait that begins then, in milliseconds.
const AGAIN_MS: c_int = 10;

/// How deep in triggers the statement is that the timer is set for.
static DEPTH: AtomicI32 = AtomicI32::new(0);

/// The timer has ended a wait, and nobody has met the error yet.
static ENDED: AtomicBool = AtomicBool::new(false);

/// A moment as the server's clock counts, and how deep in triggers it is for.
type Set = (pg_sys::TimestampTz, i32);

thread_local! {
    /// The server's number of our timer.
    static TIMER: OnceCell<c_int> = const { OnceCell::new() };
    /// What the timer is set to.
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

/// Runs in a signal's handler. Ends the current wait for a lock, if it is one that the timer is for,
/// as a request to cancel does. Reads what only this process changes, or what stays readable whoever
/// changes it; at worst a wait is ended that has just been over, and then the error comes after it.
unsafe extern "C-unwind" fn expired() {
    // SAFETY: MyProc is this process's for as long as it lives, and what it waits for is shared
    // memory that is never given back. The function only reads a variable.
    unsafe {
        if pg_sys::QueryCancelPending != 0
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
            // The queue of those who wait for a row's transaction.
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

/// Sets the timer for as long as it lives.
struct Limit {
    before: Option<Set>,
}

impl Limit {
    fn set(limit: Duration) -> Self {
        let limit = i64::try_from(limit.as_micros()).unwrap_or(i64::MAX);
        // SAFETY: reads the clock and a variable.
        let set = unsafe {
            let at = pg_sys::GetCurrentTimestamp().saturating_add(limit);
            (at, unguarded::pg_trigger_depth(null_mut()).value() as i32)
        };
        let before = CURRENT.replace(Some(set));
        arm(Some(set));
        Limit { before }
    }

    /// Whether an error is that of a wait which the timer ended.
    fn has_ended(&self, raised: &RaisedError) -> bool {
        raised.is_cancel() && ENDED.swap(false, Ordering::Relaxed)
    }
}

impl Drop for Limit {
    // Calls nothing that raises an error, so that it may run while one unwinds.
    fn drop(&mut self) {
        arm(None);
        if ENDED.swap(false, Ordering::Relaxed) {
            // The wait was over before it could be ended.
            // SAFETY: a variable of this process.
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

/// Runs `wait`, which changes nothing; answers whether it came to its end within the limit. After a
/// `false` the caller must raise an error, or be within [`and_going_on`].
fn within(limit: Option<Duration>, wait: impl FnOnce()) -> bool {
    let Some(limit) = limit else {
        wait();
        return true;
    };
    if limit.is_zero() {
        return false;
    }
    let limit = Limit::set(limit);
    let waited = || {
        wait();
        Ok::<(), ()>(())
    };
    errors::translating(waited, |raised| limit.has_ended(raised).then_some(())).is_ok()
}

/// Waits for the end of a transaction; answers whether it came within the limit, of which there may
/// be none. After a `false` the caller must raise an error.
pub fn for_transaction(transaction: TransactionId, limit: Option<Duration>) -> bool {
    if versions::has_ended(transaction) {
        return true;
    }
    // SAFETY: waits for a lock on the transaction and releases it.
    within(limit, || unsafe {
        pg_sys::XactLockTableWait(
            transaction,
            null_mut(),
            null_mut(),
            pg_sys::XLTW_Oper::XLTW_None,
        );
    })
}

/// Waits until another transaction has found out whether its insert won: a short moment, unless an
/// index of somebody's makes it wait as well. Answers as [`for_transaction`] does.
pub fn for_speculation(transaction: TransactionId, token: u32, limit: Option<Duration>) -> bool {
    // SAFETY: waits for a lock that is held during one insert, and releases it.
    within(limit, || unsafe {
        pg_sys::SpeculativeInsertionWait(transaction, token);
    })
}

/// Runs a wait that answers false where its limit came first, and after which the caller may go on: what
/// a wait leaves that is cut short is cleared away by the end of a subtransaction.
pub fn and_going_on<E>(wait: impl FnOnce() -> Result<bool, E>) -> Result<bool, E> {
    let waited = subtransaction::run(
        || match wait() {
            Ok(true) => Ok(()),
            Ok(false) => {
                errors::forget_caught();
                Err(None)
            }
            Err(error) => Err(Some(error)),
        },
        |raised| raised.throw_again(),
    );
    match waited {
        Ok(()) => Ok(true),
        Err(None) => Ok(false),
        Err(Some(error)) => Err(error),
    }
}

/// Runs `f`, in which no other transaction is waited for longer than the limit, but by triggers;
/// where one would be, the answer is an error that the caller must raise, for nothing is undone.
pub fn limited<T, E>(
    limit: Duration,
    f: impl FnOnce() -> Result<T, E>,
    too_long: impl Fn() -> E,
) -> Result<T, E> {
    let f = || citus::limit_remote_waits(limit, f, &too_long);
    let limit = Limit::set(limit);
    errors::translating(f, |raised| limit.has_ended(raised).then(&too_long))
}
