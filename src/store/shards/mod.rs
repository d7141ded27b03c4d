//! Protects statements on Citus's shards against shard moves and one-phase commits.
//!
//! Until a transaction ends, a worker keeps using the connection through which it first read a shard, even if the shard
//! has moved since. A later write would then go to the old copy and be lost. Citus takes the lock that blocks moves
//! only at the first write, so this module takes that lock before the first read. The application may have read the
//! table even earlier, so this module also checks which node the connection leads to. The coordinator is not affected,
//! because there a moved shard gets a new placement ID.

mod placement;

use crate::error::{Error, Result};
use crate::identity::Identity;
use crate::pg::citus::{self, EmptyInsert};
use crate::pg::spi::{self, StatementRun};
use crate::pg::{extension, roles, transaction};
use crate::store::installation::TableRef;
use crate::store::shards::placement::{
    ShardKey, check_once, distribution_column, is_local, key_columns,
};
use crate::store::statements::{Action, AttemptAction, PurgeAction, Statement, quoted};
use crate::store::{Store, plans};
use crate::value::{ColumnType, Value};

/// The SQL call that blocks moves of a shard. It takes the same metadata lock as a Citus write; mode 5 is `ShareLock`.
const LOCK: &str = "pg_catalog.lock_shard_metadata(5, ARRAY[shardid])";

impl<'a> Store<'a> {
    /// Runs `statement`, which executes `action`, in an installation that has distributed tables. Locks the affected
    /// shards first. If the statement writes to a shard, notifies `pg::citus`, which makes the commit atomic.
    pub(super) fn on_shards<T>(
        &self,
        table: TableRef,
        action: Action,
        arguments: &[Value<'a>],
        statement: impl FnOnce() -> Result<T>,
    ) -> Result<T> {
        let is_read = matches!(
            action,
            Action::Find(_)
                | Action::FindMessages
                | Action::Position
                | Action::Balance
                | Action::Attempt(
                    AttemptAction::Find | AttemptAction::History | AttemptAction::ListStaleOnShards
                )
        );
        // The first three arms are statements that span shards, so their arguments are not a key. `shard` is the ID of
        // the statement's only shard, if `lock_shard` has determined it. Given no key, that locks all shards.
        let shard = match action {
            Action::Purge(PurgeAction::PurgeShards | PurgeAction::PurgeUnfinished) => {
                self.lock_for_purge(arguments)?;
                None
            }
            Action::ForgetRequests => {
                self.lock_for_erasure(arguments)?;
                None
            }
            Action::Attempt(AttemptAction::ListStaleOnShards) => {
                self.lock_shard(table, &[], is_read)?
            }
            _ => self.lock_shard(table, arguments, is_read)?,
        };
        let result = statement()?;
        if !is_read && self.has_shards(table) {
            // Citus wrote to the shard in this backend only if the backend now has a transaction ID. Otherwise Citus
            // wrote through a separate connection, which it can do even for a shard on this node.
            if shard.is_some_and(is_local) && transaction::has_id() {
                citus::note_local_write();
            } else {
                citus::note_remote_write(|| self.empty_insert(table));
            }
        }
        Ok(result)
    }

    /// Locks all shards of the key's table against moves, before a record is imported. The import reads and writes the
    /// shards directly instead of through [`Store`], so `on_shards` does not lock them.
    pub fn prepare_import(&self, identity: Identity<'a>) -> Result<()> {
        let table = self.installation.record_table(identity.table())?;
        // The first call has no key, and so locks all shards. The second checks the connection to the key's shard.
        let is_read = false;
        self.lock_shard(table, &[], is_read)?;
        self.lock_shard(table, identity.key().values(), is_read)
            .map(drop)
    }

    /// Returns the ID of another Citus node on which a transaction holds the key, if any. `parts` are the scope,
    /// operation and request key. The nodes are queried as the table owner, because the calling role may lack the LOGIN
    /// attribute.
    pub fn node_holding_key(
        &self,
        identity: Identity<'a>,
        parts: [&[u8]; 3],
    ) -> Result<Option<i64>> {
        let table = self.installation.record_table(identity.table())?;
        if !self.installation.is_distributed(table) {
            return Ok(None);
        }
        let key = ShardKey::from_arguments(table, identity.key().values());
        let shard = key.map(|key| self.shard_id(table, key)).transpose()?;
        let schema = self.memory.text(self.installation.schema.as_bytes());
        let parts = parts.map(|part| self.memory.text(part));
        Ok(roles::as_owner(table.owner, || {
            citus::node_holding_key(table.oid, shard, schema, parts)
        }))
    }

    /// Whether Citus distributes the table, and it is one that can be sharded. The other tables are only replicated.
    fn has_shards(&self, table: TableRef) -> bool {
        self.installation.is_distributed(table) && !key_columns(table).is_empty()
    }

    /// Whether the call could lose a write to a shard move, which requires a Citus worker and a call that can write.
    fn must_lock_shards(&self, table: TableRef) -> bool {
        self.installation.is_cluster_worker()
            && self.has_shards(table)
            && self.may_write
            && !transaction::is_read_only()
    }

    /// Takes the lock that blocks moves on the shard that `arguments` identify, and returns the shard's ID. If they
    /// identify no single shard, locks all shards and returns `None`. Also returns `None` if the call needs no shard
    /// locks. `is_read` is whether the statement only reads.
    fn lock_shard(
        &self,
        table: TableRef,
        arguments: &[Value<'a>],
        is_read: bool,
    ) -> Result<Option<i64>> {
        if !self.must_lock_shards(table) {
            return Ok(None);
        }
        let Some(key) = ShardKey::from_arguments(table, arguments) else {
            self.lock_all_shards(table)?;
            return Ok(None);
        };
        let mut shard = self.shard_id(table, key)?;
        // In a call that another node has delegated to this one, reading a local shard uses no connection that a shard
        // move could make stale. Skip the lock, so that replays can continue while a shard move blocks writes.
        if is_read && citus::is_internal_session() && is_local(shard) {
            return Ok(Some(shard));
        }
        loop {
            let epoch = extension::epoch();
            let lock = format!("SELECT FROM (SELECT $1) AS s (shardid), {LOCK}");
            let shard_argument = [(Value::Bigint(shard), ColumnType::Bigint)];
            self.select_as_owner(table, lock, &shard_argument, &[])?;
            // Look up the shard again, because a move or split may have finished during the wait for the lock. The
            // lookup also processes the resulting cache invalidations.
            let locked = shard;
            shard = self.shard_id(table, key)?;
            if locked == shard && epoch == extension::epoch() {
                break;
            }
        }
        check_once(shard, || self.check_connection(table, key, shard))?;
        Ok(Some(shard))
    }

    /// Locks all shards of the table to purge against moves, if it is distributed. The first of `arguments` is its OID.
    fn lock_for_purge(&self, arguments: &[Value<'a>]) -> Result<()> {
        let mut tables = self.installation.distributed_tables();
        let is_target = |&table: &TableRef| arguments.first() == Some(&table_argument(table).0);
        let (no_key, is_read) = (&[], false);
        match tables.find(is_target) {
            Some(table) => self.lock_shard(table, no_key, is_read).map(drop),
            None => Ok(()),
        }
    }

    /// Locks the shards in which `forget_scope` or `forget_request` erases data. `arguments` starts with the scope, and
    /// then the scope as an account ID. If that is NULL, the tables keyed by account have nothing to erase.
    fn lock_for_erasure(&self, arguments: &[Value<'a>]) -> Result<()> {
        for table in self.installation.distributed_tables() {
            let key = match (key_columns(table).first(), arguments) {
                (Some(&"account_id"), &[_, account_id @ Value::Bigint(_), ..]) => account_id,
                (Some(&("scope" | "subscriber")), &[scope, ..]) => scope,
                _ => continue,
            };
            let is_read = false;
            self.lock_shard(table, &[key], is_read)?;
        }
        Ok(())
    }

    /// Blocks moves of all shards of the table. Locks them in ID order, to avoid deadlocks.
    fn lock_all_shards(&self, table: TableRef) -> Result<()> {
        let text = format!(
            "SELECT FROM (SELECT shardid FROM pg_catalog.pg_dist_shard
                           WHERE logicalrelid OPERATOR(pg_catalog.=) $1::pg_catalog.oid ORDER BY shardid) AS s, {LOCK}"
        );
        self.select_as_owner(table, text, &[table_argument(table)], &[])
            .map(drop)
    }

    /// Returns the ID of the shard that holds `key`. Fails with 40001 if Citus finds none.
    fn shard_id(&self, table: TableRef, key: ShardKey<'a>) -> Result<i64> {
        // Plans are cached by their text, but the key's type differs between tables. The trailing SQL comment names the
        // type, so that each type gets a separate plan.
        let text = format!(
            "SELECT pg_catalog.get_shard_id_for_distribution_column($1::pg_catalog.regclass, $2) -- {:?}",
            key.kind
        );
        let arguments = [table_argument(table), (key.value, key.kind)];
        let shard = self.select_as_owner(table, text, &arguments, &[ColumnType::Bigint])?;
        shard.ok_or(Error::Serialization)
    }

    /// Fails with 40001 if Citus would send the current role's statements to a node that no longer has the shard. Asks
    /// that node for its Citus group ID, and skips the check if the function for that is missing or not executable.
    fn check_connection(&self, table: TableRef, key: ShardKey<'a>, shard: i64) -> Result<()> {
        let schema = &self.installation.schema;
        if citus::callable_function(schema, "idempotency_node_group()").is_none() {
            return Ok(());
        }
        // The condition on pg_backend_pid() is always false, so the query reads no rows, but Citus still routes it to
        // the shard's node.
        let text = format!(
            "SELECT {0}.idempotency_node_group(), pg_catalog.count(*) FROM {0}.{1}
              WHERE {2} OPERATOR(pg_catalog.=) $1 AND pg_catalog.pg_backend_pid() OPERATOR(pg_catalog.=) 0",
            quoted(schema), table.name, key.column
        );
        let arguments = [(key.value, key.kind)];
        match self.select_first_value(table, text, &arguments, &[ColumnType::Bigint; 2])? {
            Some(group) if citus::groups_of_shard(shard).contains(&group) => Ok(()),
            _ => Err(Error::Serialization),
        }
    }

    /// Chooses the target of the zero-row insert that forces two-phase commit. The coordinator uses the provider secret
    /// table: it is a reference table, so no shard move can delay the commit. A worker cannot lock a reference table
    /// without contacting another node, so it uses `written`, the table that the call has written.
    fn empty_insert(&self, written: TableRef) -> EmptyInsert {
        let secret = self.installation.secret_table().ok();
        match secret.filter(|&secret| self.installation.is_distributed(secret)) {
            Some(secret) if !self.installation.is_cluster_worker() => EmptyInsert {
                table: secret.oid,
                column: "secret",
            },
            _ => EmptyInsert {
                table: written.oid,
                column: key_columns(written)[distribution_column(written).unwrap_or(0)],
            },
        }
    }

    fn select_as_owner(
        &self,
        table: TableRef,
        text: String,
        arguments: &[(Value<'a>, ColumnType)],
        result_types: &[ColumnType],
    ) -> Result<Option<i64>> {
        roles::as_owner(table.owner, || {
            self.select_first_value(table, text, arguments, result_types)
        })
    }

    /// Runs a query with the latest snapshot, and returns the `bigint` in the first column of its first row, if any.
    fn select_first_value(
        &self,
        table: TableRef,
        text: String,
        arguments: &[(Value<'a>, ColumnType)],
        result_types: &[ColumnType],
    ) -> Result<Option<i64>> {
        let (values, parameters): (Vec<_>, _) = arguments.iter().copied().unzip();
        let statement = Statement { text, parameters };
        let run = StatementRun {
            arguments: &values,
            result_types,
            table: self.installation.named_table(table),
        };
        let plan =
            |connection: &_| plans::lookup_generated(connection, &self.installation, &statement);
        let rows = spi::read_latest(self.memory, plan, &run)?;
        Ok(match rows.first().and_then(|row| row.first()) {
            Some(&Value::Bigint(number)) => Some(number),
            _ => None,
        })
    }
}

/// The table's OID as a query argument, with its type.
fn table_argument(table: TableRef) -> (Value<'static>, ColumnType) {
    (Value::Bigint(table.oid.to_u32().into()), ColumnType::Bigint)
}
