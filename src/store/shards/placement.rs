//! Finds the distribution column's value in a statement's arguments, and caches shard metadata until a shard moves.

use crate::pg::{citus, extension, roles};
use crate::store::installation::TableRef;
use crate::store::layout;
use crate::value::{ColumnType, Value};
use core::cell::RefCell;
use core::convert::Infallible;
use core::hash::Hash;
use pgrx::pg_sys::Oid;
use std::collections::HashMap;

/// The session's cache of shard metadata. A shard move sends a cache invalidation for its table, which changes
/// [`extension::epoch`] and thereby clears this cache.
#[derive(Default)]
struct ShardCache {
    epoch: u64,
    distribution_columns: HashMap<Oid, Option<usize>>,
    is_local: HashMap<i64, bool>,
    /// The roles and shards whose connection has been checked.
    checked: HashMap<(Oid, i64), ()>,
}

thread_local! {
    static CACHE: RefCell<ShardCache> = RefCell::default();
}

/// Returns the value for `key` from the map that `select_map` picks, or calls `compute` and caches its result. The
/// result is not cached if an invalidation arrives during `compute`.
fn get_or_compute<K: Eq + Hash, V: Copy, E>(
    select_map: fn(&mut ShardCache) -> &mut HashMap<K, V>,
    key: K,
    compute: impl FnOnce() -> Result<V, E>,
) -> Result<V, E> {
    let epoch = extension::epoch();
    let cached = CACHE.with_borrow_mut(|cache| {
        if cache.epoch != epoch {
            *cache = ShardCache {
                epoch,
                ..ShardCache::default()
            };
        }
        select_map(cache).get(&key).copied()
    });
    if let Some(value) = cached {
        return Ok(value);
    }
    let value = compute()?;
    if epoch == extension::epoch() {
        CACHE.with_borrow_mut(|cache| select_map(cache).insert(key, value));
    }
    Ok(value)
}

/// Runs `check` unless it has already succeeded for this shard and the current role since the last shard move.
pub fn check_once<E>(shard: i64, check: impl FnOnce() -> Result<(), E>) -> Result<(), E> {
    let key = (roles::current_user(), shard);
    get_or_compute(|cache| &mut cache.checked, key, check)
}

/// Whether this node stores the shard.
pub fn is_local(shard: i64) -> bool {
    let compute =
        || Ok::<_, Infallible>(citus::groups_of_shard(shard).contains(&citus::local_group()));
    let Ok(is_local) = get_or_compute(|cache| &mut cache.is_local, shard, compute);
    is_local
}

/// The names of a table's key columns. Statements on the table take their values as the first arguments, in this order.
/// Empty for a table that is never sharded.
pub fn key_columns(table: TableRef) -> &'static [&'static str] {
    match table.name {
        layout::ACCOUNT => &["account_id"],
        "request_result" => &["account_id", "operation", "request_key"],
        "processed_message" | "accepted_message" => &["subscriber", "message_id"],
        "accepted_position" => &["subscriber", "stream"],
        "idempotency_record" | "idempotency_attempt_history" => {
            &["scope", "operation", "request_key"]
        }
        _ => &[],
    }
}

/// The position of a table's distribution column in [`key_columns`].
pub fn distribution_column(table: TableRef) -> Option<usize> {
    let mut columns = key_columns(table).iter();
    let compute = || {
        Ok::<_, Infallible>(columns.position(|column| citus::is_distributed_by(table.oid, column)))
    };
    let Ok(position) = get_or_compute(|cache| &mut cache.distribution_columns, table.oid, compute);
    position
}

/// The value of a distribution column.
#[derive(Clone, Copy)]
pub struct ShardKey<'a> {
    pub column: &'static str,
    pub value: Value<'a>,
    pub kind: ColumnType,
}

impl<'a> ShardKey<'a> {
    /// Extracts the distribution value from a statement's arguments, or returns `None` if they name no single shard.
    pub fn from_arguments(table: TableRef, arguments: &[Value<'a>]) -> Option<Self> {
        let position = distribution_column(table)?;
        let value = *arguments.get(position)?;
        let kind = match value {
            Value::Bigint(_) => ColumnType::Bigint,
            Value::Text(_) => ColumnType::Text,
            Value::Uuid(_) => ColumnType::Uuid,
            _ => return None,
        };
        let column = key_columns(table)[position];
        Some(ShardKey {
            column,
            value,
            kind,
        })
    }
}
