//! The statements, their arguments and results, sqlx's transactions and pools, and errors.

pub mod attempt_pool;
pub mod errors;
pub mod key;
mod outcome;
pub mod statements;
pub mod transaction;
mod troubleshooting;

pub use errors::{Detail, Error};
pub use key::{Key, Message};
pub use outcome::{Completion, IntoCompletion, Outcome};
pub(crate) use troubleshooting::Mistake;
