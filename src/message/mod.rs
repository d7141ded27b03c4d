//! Message deduplication per subscriber: `accept_message`, `accept_messages`, `consume_batch` and `accept_position`.

pub mod accept;
mod apply;
mod batch;
pub mod consume_batch;
mod decide;
mod failure;
pub mod position;
mod reserve;
