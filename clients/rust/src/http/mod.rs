//! What the two modes share: a request's key and fingerprint, stored responses, options, errors and events.

pub mod encoding;
mod events;
mod failure;
pub mod fingerprint;
pub mod identity;
pub mod inner_layers;
pub mod key;
mod mode;
mod observer;
pub mod options;
pub mod problem;
pub mod response;
mod scope;
pub mod status;
pub mod stored;
pub mod upload;

pub use events::{OutcomeEvent, RequestOutcome};
pub use fingerprint::Fingerprint;
pub(crate) use inner_layers::InnerLayers;
pub use mode::Mode;
pub(crate) use observer::Observer;
pub(crate) use options::Config;
pub use options::{IsolationLevel, UnusedTransaction};
pub use response::{Commit, Rollback};
pub use scope::Scope;
pub(crate) use upload::Upload;
