//! The pure rules of the extension, without PostgreSQL: `tests/mutants/run` puts their files beside this one.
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
