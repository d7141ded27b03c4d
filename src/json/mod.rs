//! Compares, digests and redacts `jsonb` values in their binary form.

pub use comparison_rules::Comparison;
pub use differences::{Difference, describe, differences};
pub use path::Paths;
pub use same_request::{RecordedComparison, RecordedRequest};
pub use storage::StorageMode;
pub use structures::{deserialize, serialize, with_member};
pub use view::{REDACTED, View};

mod comparison_rules;
mod defaults;
mod differences;
pub mod digest;
pub mod encoded;
mod path;
mod same_request;
pub mod storage;
mod structures;
#[cfg(test)]
mod tests;
mod view;
