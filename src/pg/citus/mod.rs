//! Support for Citus. Citus exports no C API, so this module uses its catalogs, its settings and the executor.

mod commit;
mod delegation;
mod metadata;
mod remote_settings;
mod transaction;

pub use commit::{
    EmptyInsert, clear_writes, note_local_write, note_remote_write, require_atomic_commit,
};
pub use metadata::{
    callable_function, can_log_in, groups_of_shard, is_distributed_by, is_installed,
    is_internal_session, local_group, local_shards, managed_tables, node_holding_key,
};
pub use remote_settings::{
    force_synchronous_commit, has_lock_timeout, limit_remote_waits, with_portable_timestamps,
};
pub use transaction::atomically;
