//! Transaction mode: the handler's writes, the key and the response commit together.

pub mod begin;
pub mod commit;
