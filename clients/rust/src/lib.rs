#![doc = include_str!("../README.md")]
#![cfg_attr(docsrs, feature(doc_cfg))]

mod attempt;
#[cfg(feature = "axum")]
pub mod axum;
mod error;
mod install;
mod key;
mod once;
mod outcome;
mod owner;
mod running;
mod sql;
mod transaction;

pub use attempt::{Attempt, Failure, attempt};
pub use error::{Detail, Error};
pub use install::{install, install_sql};
pub use key::{Key, Message};
pub use once::{consume, once};
pub use outcome::{Completion, IntoCompletion, Outcome};
pub use running::drain_attempts;

#[cfg(all(doctest, feature = "axum"))]
#[doc = include_str!("../../../docs/axum.md")]
#[doc = include_str!("../../../docs/rust.md")]
struct Manual;
