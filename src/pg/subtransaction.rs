//! Runs code in a subtransaction.

use crate::pg::errors::{self, RaisedError};
use core::ptr::null;
use pgrx::pg_sys;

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
    recover: impl FnOnce(RaisedError) -> Result<T, E>,
) -> Result<T, E> {
    let subtransaction = Subtransaction::begin();
    let body = || {
        let result = f();
        match result {
            Ok(_) => subtransaction.commit(),
            Err(_) => subtransaction.roll_back(),
        }
        result
    };
    errors::catch(body).unwrap_or_else(|caught| {
        // SAFETY: the error has just been caught. It is copied into the outer context, which outlives the rollback.
        let raised = unsafe {
            pg_sys::MemoryContextSwitchTo(subtransaction.outer_context);
            caught.copy()
        };
        let Some(raised) = raised else {
            subtransaction.roll_back();
            caught.rethrow()
        };
        errors::flush_error_state();
        subtransaction.roll_back();
        recover(raised)
    })
}

#[cfg(any(test, feature = "pg_test"))]
#[pgrx::pg_schema]
mod tests {
    use crate::pg::errors;
    use pgrx::prelude::*;

    #[pg_test]
    fn a_rethrown_error_reaches_outer_handlers_unchanged() {
        let fail = || {
            let statement = "DO $$ BEGIN RAISE unique_violation USING SCHEMA = 's', TABLE = 't', CONSTRAINT = 'c'; END $$";
            Spi::run(statement).map_err(|_| None)
        };
        let rethrow = || super::run(fail, |raised| raised.rethrow());
        let pass_on = || errors::map_pg_error(rethrow, |_| None);
        let outcome = super::run(pass_on, |raised| {
            Err(raised.unique_violation_of("s", "t").map(String::from))
        });
        assert_eq!(outcome, Err(Some("c".to_owned())));
    }
}
