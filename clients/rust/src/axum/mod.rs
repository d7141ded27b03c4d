#![doc = include_str!("README.md")]

mod attempt;
mod body;
mod config;
mod encoding;
mod event;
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

pub use attempt::{
    Capture, CaptureLayer, CurrentAttempt, Recovered, RecoveryCounts, RecoveryOptions, Resolution, UnsettledAttempt,
    Verdict, recover_attempts, resolve_attempt,
};
pub use config::{IsolationLevel, Mode, UnusedTransaction};
pub use event::{OutcomeEvent, RequestOutcome};
pub use fingerprint::Fingerprint;
pub use keyed::Keyed;
pub use layer::IdempotencyLayer;
pub use response::{Commit, Rollback};
pub use scope::Scope;
pub use service::Idempotency;
pub use transaction::Tx;
