//! Support for Citus. Citus exports no C API, so this module uses its catalogs, its settings and the executor.

mod delegation;
mod metadata;
mod remote_settings;
mod transaction;

pub use delegation::PlannedCall;
pub use metadata::{is_installed, is_worker, local_shards, managed_tables, node_holding_key};
pub use remote_settings::{force_synchronous_commit, limit_remote_waits, with_iso_dates};
pub use transaction::atomically;
