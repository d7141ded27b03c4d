#![doc = include_str!("README.md")]

#[cfg(feature = "executor")]
mod executor;
mod keyed;
mod layer;
mod service;
mod transaction;

pub use keyed::Keyed;
pub use layer::IdempotencyLayer;
pub use service::Idempotency;
pub use transaction::Tx;

pub use crate::attempt::capture::{Capture, CaptureLayer};
pub use crate::attempt::current::CurrentAttempt;
pub use crate::attempt::recovery::{RecoveryCounts, RecoveryOptions, recover_attempts};
pub use crate::attempt::resolve::{Resolution, resolve_attempt};
pub use crate::attempt::verdict::{Recovered, UnsettledAttempt, Verdict};
pub use crate::http::events::{OutcomeEvent, RequestOutcome};
pub use crate::http::fingerprint::Fingerprint;
pub use crate::http::mode::Mode;
pub use crate::http::options::{IsolationLevel, UnusedTransaction};
pub use crate::http::response::{Commit, Rollback};
pub use crate::http::scope::Scope;
