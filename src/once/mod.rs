//! What the subjects share: who may call, the arguments of a keyed call, reserving a key and performing an effect.

pub mod arguments;
pub mod count;
pub mod first_call;
pub mod outcome_row;
mod perform;
pub mod permission;
pub mod replay;
pub mod result;
pub mod unfinished;
pub mod visibility;

pub use perform::{once, reserve, Effect, KeyedCall, OnceResult, Reservation, ROUNDS};
