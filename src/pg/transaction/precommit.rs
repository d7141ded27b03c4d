//! Runs the pre-commit check ([`super::Callbacks::check`]) before the transaction callbacks of other libraries.
//!
//! PostgreSQL calls transaction callbacks in reverse order of registration. `postgres_fdw` registers its callback on
//! first use, and that callback commits the remote transaction. A failing check must abort the transaction before that
//! remote commit, so the check's callback is registered again after each statement of a transaction that needs it.

use crate::pg::memory::allocator;
use crate::pg::transaction::run_precommit_check;
use crate::pg::unguarded;
use core::cell::Cell;
use core::ffi::{c_char, c_void};
use core::ptr::null_mut;
use pgrx::pg_sys::{self, XactEvent};

thread_local! {
    /// Whether this transaction needs the pre-commit check.
    static IS_NEEDED: Cell<bool> = const { Cell::new(false) };
    /// The previously installed hooks, to which this module's hooks chain. `None` until the session first calls
    /// `run_check_first`.
    static PREVIOUS_HOOKS: Cell<Option<Hooks>> = const { Cell::new(None) };
}

#[derive(Clone, Copy)]
struct Hooks {
    executor_end: pg_sys::ExecutorEnd_hook_type,
    process_utility: pg_sys::ProcessUtility_hook_type,
}

/// Makes the pre-commit check ([`super::Callbacks::check`]) run before the transaction callbacks of other libraries,
/// for the rest of this transaction.
pub fn run_check_first() {
    if PREVIOUS_HOOKS.get().is_none() {
        // SAFETY: reads and sets backend-local variables; our hooks live as long as the library, which is never
        // unloaded, and call the previous ones.
        unsafe {
            PREVIOUS_HOOKS.set(Some(Hooks {
                executor_end: pg_sys::ExecutorEnd_hook,
                process_utility: pg_sys::ProcessUtility_hook,
            }));
            pg_sys::ExecutorEnd_hook = Some(executor_end);
            pg_sys::ProcessUtility_hook = Some(process_utility);
        }
    }
    IS_NEEDED.set(true);
    // SAFETY: `move_callback_first` owns nothing that needs dropping.
    unsafe { pg_sys::ffi::pg_guard_ffi_boundary(|| move_callback_first()) };
}

/// Stops re-registering the pre-commit check. Called at the end of each transaction.
pub fn clear() {
    IS_NEEDED.set(false);
}

/// If this transaction needs the check, registers [`precommit_callback`] again, so that the server calls it first.
///
/// # Safety
/// Called inside `pg_guard_ffi_boundary`, or by the server through Rust frames that own nothing that needs dropping.
unsafe fn move_callback_first() {
    if IS_NEEDED.get() {
        // SAFETY: the callback lives as long as the library. Unregistering it is harmless if it is not registered.
        unsafe {
            unguarded::UnregisterXactCallback(Some(precommit_callback), null_mut());
            unguarded::RegisterXactCallback(Some(precommit_callback), null_mut());
        }
    }
}

#[pgrx::pg_guard]
unsafe extern "C-unwind" fn precommit_callback(event: XactEvent::Type, _argument: *mut c_void) {
    allocator::with_spare_block(|| {
        if matches!(
            event,
            XactEvent::XACT_EVENT_PRE_COMMIT | XactEvent::XACT_EVENT_PRE_PREPARE
        ) {
            // Stop re-registering this callback. Later callbacks may run statements, and the callback list must not
            // change while the server iterates over it.
            IS_NEEDED.set(false);
            run_precommit_check();
        }
    });
}

/// The `ExecutorEnd` hook. Ends the statement, and then registers the check again, so that it stays first. This hook
/// and [`process_utility`] omit `#[pg_guard]`, which would copy the errors of the session's unrelated statements.
unsafe extern "C-unwind" fn executor_end(query: *mut pg_sys::QueryDesc) {
    // SAFETY: the server's argument is passed unchanged to the next hook. Nothing here needs dropping.
    unsafe {
        let next = PREVIOUS_HOOKS.get().and_then(|hooks| hooks.executor_end);
        next.unwrap_or(unguarded::standard_ExecutorEnd)(query);
        move_callback_first();
    }
}

/// The `ProcessUtility` hook. Runs the command, and then registers the check again, so that it stays first.
#[allow(clippy::too_many_arguments)]
unsafe extern "C-unwind" fn process_utility(
    statement: *mut pg_sys::PlannedStmt,
    source: *const c_char,
    is_read_only: bool,
    context: pg_sys::ProcessUtilityContext::Type,
    parameters: pg_sys::ParamListInfo,
    environment: *mut pg_sys::QueryEnvironment,
    receiver: *mut pg_sys::DestReceiver,
    completion: *mut pg_sys::QueryCompletion,
) {
    // SAFETY: the server's arguments are passed unchanged to the next hook. Nothing here needs dropping.
    unsafe {
        let next = PREVIOUS_HOOKS.get().and_then(|hooks| hooks.process_utility);
        next.unwrap_or(unguarded::standard_ProcessUtility)(
            statement,
            source,
            is_read_only,
            context,
            parameters,
            environment,
            receiver,
            completion,
        );
        move_callback_first();
    }
}
