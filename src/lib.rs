//! `idempotency`: a retried database call runs once and is answered with the first reply.
//!
//! A call enters by a function of its subject (`account`, `request`, `message`, `attempt`, `maintenance`), goes
//! through the kernel that they share (`once`) to the store and returns the same way: see
//! `docs/architecture.md`. What is unsafe is in `pg` and `store`.

#![deny(unsafe_code)]
// A test fails by a panic.
#![cfg_attr(test, allow(clippy::expect_used, clippy::panic, clippy::unwrap_used))]

#[macro_use]
mod value;

#[macro_use]
#[allow(unsafe_code)]
mod pg;

mod account;
mod attempt;
mod maintenance;
mod message;
mod request;

mod once;

mod record;
mod store;

mod balance;
mod body;
mod contract;
mod error;
mod grant;
mod identity;
mod json;
mod limits;
mod settings;
mod sql;

use core::cell::Cell;

pgrx::pg_module_magic!();

/// What is done when a backend loads the library, one after the other.
const STEPS: [fn(); 7] = [
    settings::define,
    pg::shared::reserve,
    pg::extension::watch,
    pg::roles::watch,
    pg::commands::watch,
    || {
        pg::transaction::watch(pg::transaction::Callbacks {
            check: || check_transaction().err().map(Into::into),
            ending: store::late_commit::note,
            ended: || {
                once::unfinished::clear();
                attempt::this_transaction::clear();
                store::late_commit::clear();
            },
            subtransaction_ended: |ended, committed_into| {
                once::unfinished::subtransaction_ended(ended, committed_into);
                attempt::this_transaction::subtransaction_ended(ended, committed_into);
            },
        });
    },
    pg::transaction::watch_subtransactions,
];

/// Called when the library is loaded. Where a step raises an error, the server calls this again for the next call of a
/// function: the steps before it stand.
#[allow(non_snake_case)]
#[pgrx::pg_guard]
pub extern "C-unwind" fn _PG_init() {
    thread_local! {
        static DONE: Cell<usize> = const { Cell::new(0) };
    }
    while let Some(step) = STEPS.get(DONE.get()) {
        step();
        DONE.set(DONE.get() + 1);
    }
}

/// Fails if the transaction may not commit.
fn check_transaction() -> error::Result<()> {
    once::unfinished::check()?;
    attempt::this_transaction::check()
}

#[cfg(any(test, feature = "pg_test"))]
mod server_tests;

#[cfg(test)]
pub use server_tests::pg_test;
