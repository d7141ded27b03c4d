//! Runs code in a subtransaction.

use crate::pg::errors::RaisedError;
use core::panic::AssertUnwindSafe;
use core::ptr::null;
use pgrx::pg_sys::panic::CaughtError;
use pgrx::{PgTryBuilder, pg_sys};

/// An open subtransaction, with the memory context and resource owner to restore at its end.
#[derive(Clone, Copy)]
struct Subtransaction {
    outer_context: pg_sys::MemoryContext,
    outer_owner: pg_sys::ResourceOwner,
}

impl Subtransaction {
    fn begin() -> Self {
        // SAFETY: the memory context and resource owner are saved, to be restored at the end. Switching back to the
        // outer context lets results outlive the subtransaction.
        unsafe {
            let subtransaction = Subtransaction {
                outer_context: pg_sys::CurrentMemoryContext,
                outer_owner: pg_sys::CurrentResourceOwner,
            };
            pg_sys::BeginInternalSubTransaction(null());
            pg_sys::MemoryContextSwitchTo(subtransaction.outer_context);
            subtransaction
        }
    }

    fn commit(self) {
        // SAFETY: the current subtransaction is the one that `begin` started.
        unsafe { pg_sys::ReleaseCurrentSubTransaction() };
        self.restore_outer_state();
    }

    fn roll_back(self) {
        // SAFETY: the current subtransaction is the one that `begin` started. The rollback also restores the user ID
        // and settings.
        unsafe { pg_sys::RollbackAndReleaseCurrentSubTransaction() };
        self.restore_outer_state();
    }

    fn restore_outer_state(self) {
        // SAFETY: the saved memory context and resource owner outlive the subtransaction.
        unsafe {
            pg_sys::MemoryContextSwitchTo(self.outer_context);
            pg_sys::CurrentResourceOwner = self.outer_owner;
        }
    }
}

/// Runs `f` in a subtransaction, and rolls back on any error. A PostgreSQL error is then passed to `recover`, which
/// returns a replacement result or rethrows the error.
pub fn run<T, E>(
    f: impl FnOnce() -> Result<T, E>,
    recover: impl Fn(RaisedError) -> Result<T, E>,
) -> Result<T, E> {
    let subtransaction = Subtransaction::begin();
    let to_roll_back = AssertUnwindSafe(subtransaction);
    let recover = AssertUnwindSafe(recover);
    let body = AssertUnwindSafe(move || {
        let result = f();
        match result {
            Ok(_) => subtransaction.commit(),
            Err(_) => subtransaction.roll_back(),
        }
        result
    });
    PgTryBuilder::new(body)
        .catch_others(move |cause| {
            // Makes the closure capture the `AssertUnwindSafe` wrappers, instead of only their fields.
            let (subtransaction, recover) = (&to_roll_back, &recover);
            if !matches!(cause, CaughtError::PostgresError(_)) {
                subtransaction.roll_back();
                cause.rethrow()
            }
            // SAFETY: an error is being caught. It is copied into the outer context, and the error stack is cleared
            // before anything else can raise.
            let raised = unsafe {
                pg_sys::MemoryContextSwitchTo(subtransaction.outer_context);
                let raised = RaisedError::copy();
                pg_sys::FlushErrorState();
                raised
            };
            subtransaction.roll_back();
            recover.0(raised)
        })
        .execute()
}
