//! Attempts: requests whose effect is outside the database, such as a payment.
//!
//! The record is committed before the effect is performed. A lease determines when another caller may take over the
//! attempt, and a fencing token determines who may finish it.

pub mod abandon;
pub mod begin;
mod change;
mod checks;
pub mod claim;
mod events;
pub mod find;
mod history;
mod provider_key;
pub mod reconcile;
mod report;
mod state_machine;
pub mod this_transaction;
pub mod worker;
