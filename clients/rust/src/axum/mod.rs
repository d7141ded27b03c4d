#![doc = include_str!("README.md")]

#[cfg(feature = "executor")]
mod executor;
mod keyed;
mod layer;
mod nesting;
mod router_layer;
mod service;
mod transaction;

pub use keyed::Keyed;
pub use layer::{IdempotencyLayer, NoMode};
pub use router_layer::RouterLayer;
pub use service::Idempotency;
pub use transaction::Tx;

pub use crate::attempt::capture_layer::{Capture, CaptureLayer};
pub use crate::attempt::current::CurrentAttempt;
pub use crate::attempt::recovery::{RecoveryCounts, RecoveryOptions, recover_attempts};
pub use crate::attempt::resolve::{Resolution, resolve_attempt};
pub use crate::attempt::verdict::{Recovered, UnsettledAttempt, Verdict};
pub use crate::http::{
    Commit, Fingerprint, IsolationLevel, Mode, OutcomeEvent, RequestOutcome, Rollback, Scope, UnusedTransaction,
};
