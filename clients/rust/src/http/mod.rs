//! What the two modes share: a request's key and fingerprint, stored responses, options, errors and events.

pub mod encoding;
pub mod events;
pub mod fingerprint;
pub mod identity;
pub mod key;
pub mod mode;
pub mod options;
pub mod problem;
pub mod response;
pub mod scope;
pub mod status;
pub mod stored;
pub mod upload;
