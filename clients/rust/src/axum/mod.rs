#![doc = include_str!("README.md")]

mod attempt;
mod body;
mod config;
mod encoding;
mod fingerprint;
mod identity;
mod keyed;
mod layer;
mod response;
mod scope;
mod service;
mod stored;
mod transaction;
mod upload;

pub use attempt::{Capture, CaptureLayer, CurrentAttempt, Resolution, resolve_attempt};
pub use config::{IsolationLevel, Mode, UnusedTransaction};
pub use fingerprint::Fingerprint;
pub use keyed::Keyed;
pub use layer::IdempotencyLayer;
pub use response::{Commit, Rollback};
pub use scope::Scope;
pub use service::Idempotency;
pub use transaction::Tx;
