//! Transaction mode: the handler's writes, the key and the response commit together.

mod exchange;
#[cfg(feature = "executor")]
mod executor;
mod slot;
mod tx;

pub(super) use exchange::Exchange;
pub(super) use slot::Slot;
pub use tx::Tx;
