//! Runs code in a subtransaction.

use crate::pg::errors::RaisedError;
use core::panic::AssertUnwindSafe;
use core::ptr::null;
use pgrx::pg_sys::panic::CaughtError;
use pgrx::{pg_sys, PgTryBuilder};

/// The memory context and resource owner from before a subtransaction, restored at its end.
#[derive(Clone, Copy)]
struct Outside {
    context: pg_sys::MemoryContext,
    owner: pg_sys::ResourceOwner,
}

impl Outside {
    fn begin() -> Self {
        // SAFETY: the memory context and resource owner are saved for `restore`. Switching back to the outer context
        // lets results outlive the subtransaction.
        unsafe {
            let outside = Outside {
                context: pg_sys::CurrentMemoryContext,
                owner: pg_sys::CurrentResourceOwner,
            };
            pg_sys::BeginInternalSubTransaction(null());
            pg_sys::MemoryContextSwitchTo(outside.context);
            outside
        }
    }

    fn commit(self) {
        // SAFETY: the current subtransaction is the one that `begin` started.
        unsafe { pg_sys::ReleaseCurrentSubTransaction() };
        self.restore();
    }

    fn roll_back(self) {
        // SAFETY: the current subtransaction is the one that `begin` started. The rollback also restores the user ID
        // and settings.
        unsafe { pg_sys::RollbackAndReleaseCurrentSubTransaction() };
        self.restore();
    }

    fn restore(self) {
        // SAFETY: the saved memory context and resource owner outlive the subtransaction.
        unsafe {
            pg_sys::MemoryContextSwitchTo(self.context);
            pg_sys::CurrentResourceOwner = self.owner;
        }
    }
}

/// Runs `f` in a subtransaction, and rolls back on any error. A PostgreSQL error is then passed to `recover`, which
/// returns a replacement result or rethrows the error.
pub fn run<T, E>(
    f: impl FnOnce() -> Result<T, E>,
    recover: impl Fn(RaisedError) -> Result<T, E>,
) -> Result<T, E> {
    let inside = Outside::begin();
    let outside = AssertUnwindSafe(inside);
    let recover = AssertUnwindSafe(recover);
    let body = AssertUnwindSafe(move || {
        let result = f();
        match result {
            Ok(_) => inside.commit(),
            Err(_) => inside.roll_back(),
        }
        result
    });
    PgTryBuilder::new(body)
        .catch_others(move |cause| {
            let (outside, recover) = (&outside, &recover);
            if !matches!(cause, CaughtError::PostgresError(_)) {
                outside.roll_back();
                cause.rethrow()
            }
            // SAFETY: an error is being caught. It is copied into the outer context, and the error stack is cleared
            // before anything else can raise.
            let raised = unsafe {
                pg_sys::MemoryContextSwitchTo(outside.context);
                let raised = RaisedError::copy();
                pg_sys::FlushErrorState();
                raised
            };
            outside.roll_back();
            recover.0(raised)
        })
        .execute()
}
