//! The steps that SQL functions share: checking grants and arguments, reserving a key, running an effect and replaying.

pub mod arguments;
pub mod batch;
pub mod count;
pub mod first_call;
pub mod outcome_row;
mod perform;
pub mod permission;
pub mod replay;
pub mod result;
pub mod unfinished;
pub mod visibility;

pub use perform::{Effect, KeyedCall, MAX_TRIES, OnceResult, Reservation, once, reserve};
