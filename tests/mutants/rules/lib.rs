//! The crate root for testing the extension's pure logic without PostgreSQL. `tests/mutants/run` copies the modules
//! here.
#![allow(dead_code, unused_imports)]

#[macro_use]
mod value;

mod pg;

mod balance;
mod body;
mod contract;
mod error;
mod grant;
mod identity;
mod json;
mod limits;
mod record;

mod attempt {
    mod history;
    mod provider_key;
    mod state_machine;
    mod this_transaction;
}
mod message {
    mod failure;
}
mod once {
    pub mod unfinished;
}
