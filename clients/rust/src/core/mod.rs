//! The functions that need no HTTP, and the parts of them that routes share.

pub mod attempt;
pub mod drain;
pub mod install;
pub mod lease;
pub mod once;
pub mod reconnect;
pub mod recovery;
