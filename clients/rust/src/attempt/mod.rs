//! Attempt mode: the key is claimed in a committed attempt, and the handler runs unchanged.
//!
//! Three parties take part in a request. The layer runs the handler and records its response. `CaptureLayer` keeps the
//! request running after a disconnect, and reports the status that the application has finally sent. A task holds the
//! lease in the database and waits for both; if either is dropped, the task sees a closed channel.

pub mod capture_layer;
mod claim;
pub mod current;
mod finish;
pub mod recorder;
pub mod recovery;
pub mod resolve;
pub mod start;
pub mod verdict;
