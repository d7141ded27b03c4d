//! The SQL access path for attempts: records that are committed before their external effect. Reads use
//! `without_index_locks`, because keeping those locks could deadlock with REINDEX.

use crate::error::{Error, Result};
use crate::identity::{Identity, RecordTable};
use crate::pg::memory::allocator;
use crate::pg::spi::{self, StatementRun};
use crate::pg::{arrays, locks, roles, transaction};
use crate::record::{self, AttemptRecord, HistoryEntry, RecordResult};
use crate::store::installation::TableRef;
use crate::store::layout::{self, Layout};
use crate::store::plans;
use crate::store::spi::xmin_run_as;
use crate::store::statements::{Action, AttemptAction};
use crate::store::{Deadline, NewRecord, StaleAttemptQuery, Store, access_path, late_commit};
use crate::value::{ColumnType, Row, Value};
use std::collections::HashSet;

/// A method that runs a statement: `Store::run_attempt_action`, which uses the snapshot of the transaction's isolation
/// level, or `Store::read_latest`, which uses the latest snapshot.
type StatementRunner<'a> =
    fn(&Store<'a>, TableRef, AttemptAction, &[Value<'a>], &[ColumnType]) -> Result<Vec<Row<'a>>>;

impl<'a> Store<'a> {
    /// The layout of `idempotency_record`, the only table that stores attempts.
    fn layout() -> &'static Layout {
        layout::lookup(RecordTable::Requests)
    }

    /// Runs an attempt statement as the table's owner, with the isolation level's usual snapshot. Some of them read
    /// `xmin`, which the owner may lack the privilege for, so `run_with_xmin` substitutes a placeholder if necessary.
    fn run_attempt_action(
        &self,
        relation: TableRef,
        action: AttemptAction,
        arguments: &[Value<'a>],
        result_types: &[ColumnType],
    ) -> Result<Vec<Row<'a>>> {
        self.run_with_xmin(relation, Action::Attempt(action), arguments, result_types)
    }

    /// Like `run_attempt_action`, but runs a query with the latest snapshot at any isolation level.
    fn read_latest(
        &self,
        relation: TableRef,
        action: AttemptAction,
        arguments: &[Value<'a>],
        result_types: &[ColumnType],
    ) -> Result<Vec<Row<'a>>> {
        let installation = self.installation();
        let action = Action::Attempt(action);
        let plan =
            |connection: &_| plans::lookup(connection, installation, action, xmin_run_as(relation));
        let run = StatementRun {
            arguments,
            result_types,
            table: installation.named_table(relation),
        };
        Ok(roles::as_owner(relation.owner, || {
            spi::read_latest(self.memory(), plan, &run)
        })?)
    }

    /// Reads a key's record with its attempt columns. `run_query` determines the snapshot.
    fn find_attempt_with(
        &self,
        identity: Identity<'a>,
        run_query: StatementRunner<'a>,
    ) -> Result<Option<AttemptRecord<'a>>> {
        let relation = self.installation().record_table(RecordTable::Requests)?;
        let types = Self::attempt_types();
        let key = identity.key();
        let rows = locks::without_index_locks(relation.oid, || {
            run_query(self, relation, AttemptAction::Find, key.values(), &types)
        })?;
        rows.first().map(|row| self.decode_attempt(row)).transpose()
    }

    /// The types of the columns that [`AttemptRecord::read`] decodes. The last column is `xmin`.
    fn attempt_types() -> Vec<ColumnType> {
        let columns = Self::layout().attempt_lookup_columns();
        let types = columns.map(|column| column.kind);
        types.chain([ColumnType::Bigint]).collect()
    }

    pub(in crate::store) fn find_attempt_by_sql(
        &self,
        identity: Identity<'a>,
    ) -> Result<Option<AttemptRecord<'a>>> {
        self.find_attempt_with(identity, Self::run_attempt_action)
    }

    /// Fails with 40001 if `found`, which was read with the transaction's snapshot, differs from the latest version of
    /// the record. That is possible only above READ COMMITTED.
    pub fn require_current(
        &self,
        identity: Identity<'a>,
        found: Option<&AttemptRecord<'a>>,
    ) -> Result<()> {
        let read_latest = || self.find_attempt_with(identity, Self::read_latest);
        if transaction::uses_xact_snapshot() && read_latest()?.as_ref() != found {
            return Err(Error::Serialization);
        }
        Ok(())
    }

    /// Inserts a record with the attempt columns `attempt`. Returns its `created_at`, or `None` if the key is taken.
    pub(in crate::store) fn reserve_attempt_by_sql(
        &self,
        new: &NewRecord<'_, 'a>,
        attempt: &[Value<'a>],
    ) -> Result<Option<i64>> {
        let layout = Self::layout();
        let relation = self.installation().record_table(layout.table)?;
        let arguments = [
            new.identity.key().values(),
            &record::request_columns(layout.table, new.request),
            &record::result_columns(layout.table, new.result),
            attempt,
        ]
        .concat();
        let types = [ColumnType::Timestamp];
        let insert =
            || self.run_attempt_action(relation, AttemptAction::Reserve, &arguments, &types);
        let (operation, deadline) = (new.identity.operation(), new.deadline);
        let (table, primary_key) = (layout.name, layout.primary_key);
        let rows = self.insert_with_deadline(operation, table, primary_key, deadline, insert)?;
        Ok(returned_created_at(&rows))
    }

    /// Stores `result` and the attempt columns `attempt`. Returns false if the record no longer equals `found`, whose
    /// `xmin`, state and attempt columns are passed to the UPDATE's WHERE clause.
    pub(in crate::store) fn change_attempt_by_sql(
        &self,
        identity: Identity<'a>,
        found: &AttemptRecord<'a>,
        result: &RecordResult<'a>,
        attempt: &[Value<'a>],
    ) -> Result<bool> {
        late_commit::note_write();
        let layout = Self::layout();
        let relation = self.installation().record_table(layout.table)?;
        let arguments = [
            identity.key().values(),
            &[
                Value::Bigint(found.xmin.into()),
                Value::Text(found.record.state.name()),
            ],
            &self.attempt_values(&found.details),
            &record::result_columns(layout.table, result),
            attempt,
        ]
        .concat();
        let types = [ColumnType::Timestamp];
        let changed =
            self.run_attempt_action(relation, AttemptAction::Change, &arguments, &types)?;
        Ok(!changed.is_empty())
    }

    /// Locks and returns up to `query.max_rows` pending attempts that have no valid lease: first the expired ones,
    /// oldest first, and then those that their worker has released. Skips rows that another transaction has locked.
    ///
    /// Lists the candidates first and locks them by key, because Citus cannot lock rows on several shards in one
    /// statement.
    pub fn stale_attempts(
        &self,
        query: &StaleAttemptQuery<'_, 'a>,
    ) -> Result<Vec<(Identity<'a>, AttemptRecord<'a>)>> {
        access_path::set_last("spi");
        transaction::prevent_if_read_only(c"SELECT FOR UPDATE");
        let relation = self.installation().record_table(RecordTable::Requests)?;
        let types = Self::attempt_types();
        locks::without_index_locks(relation.oid, || {
            let (mut locked, mut tried) = (Vec::new(), HashSet::new());
            let mut limit = query.max_rows;
            loop {
                // List more candidates than needed, because other transactions may have locked the first ones. Each
                // pass lists from the start again, so `tried` skips the candidates of earlier passes.
                limit = limit.saturating_mul(4);
                let candidates = self.list_stale(relation, query, limit)?;
                allocator::reserve(|| tried.try_reserve(candidates.len()));
                for &identity in &candidates {
                    if !tried.insert(identity.to_owned()) {
                        continue;
                    }
                    let arguments =
                        [identity.key().values(), &[Value::Timestamp(query.now)]].concat();
                    let action = AttemptAction::LockStale;
                    let mut rows = self.run_attempt_action(relation, action, &arguments, &types)?;
                    if let Some(row) = rows.pop() {
                        allocator::push(&mut locked, (identity, self.decode_attempt(&row)?));
                    }
                    if locked.len() as i64 == query.max_rows {
                        return Ok(locked);
                    }
                }
                if (candidates.len() as i64) < limit {
                    return Ok(locked);
                }
            }
        })
    }

    /// Returns the identities of up to `limit` attempts without a valid lease that match `query`.
    fn list_stale(
        &self,
        relation: TableRef,
        query: &StaleAttemptQuery<'_, 'a>,
        limit: i64,
    ) -> Result<Vec<Identity<'a>>> {
        let arguments = [
            Value::Timestamp(query.now),
            query.operation.map_or(Value::Null, Value::Text),
            query.scopes.map_or(Value::Null, |scopes| {
                Value::Texts(arrays::texts(self.memory(), scopes))
            }),
            Value::Bigint(limit),
        ];
        let action = if self.installation().is_distributed(relation) {
            AttemptAction::ListStaleOnShards
        } else {
            AttemptAction::ListStale
        };
        let rows = self.run_attempt_action(relation, action, &arguments, &[ColumnType::Text; 3])?;
        let to_identity = |row: &Row<'a>| match row[..] {
            [
                Value::Text(scope),
                Value::Text(operation),
                Value::Text(request_key),
            ] => Some(Identity::Request {
                scope,
                operation,
                request_key,
            }),
            _ => None,
        };
        Ok(allocator::collect(rows.iter().filter_map(to_identity)))
    }

    pub(in crate::store) fn history_by_sql(
        &self,
        identity: Identity<'a>,
    ) -> Result<Vec<HistoryEntry<'a>>> {
        let history = self.installation().history()?;
        let columns = layout::history_entry_columns();
        let types: Vec<ColumnType> = columns.map(|column| column.kind).collect();
        let key = identity.key();
        let rows = locks::without_index_locks(history.oid, || {
            self.run_attempt_action(history, AttemptAction::History, key.values(), &types)
        })?;
        Ok(allocator::collect(
            rows.iter().filter_map(|row| HistoryEntry::read(row)),
        ))
    }

    pub(in crate::store) fn add_history_by_sql(
        &self,
        identity: Identity<'a>,
        values: &[Value<'a>],
    ) -> Result<()> {
        access_path::set_last("spi");
        let history = self.installation().history()?;
        let arguments = [identity.key().values(), values].concat();
        self.run_attempt_action(history, AttemptAction::AddHistory, &arguments, &[])?;
        Ok(())
    }

    /// Reads the HMAC secret for provider keys. If it is missing, inserts it and reads again. Fails with 40001 if it is
    /// still missing.
    pub(in crate::store) fn hmac_secret_by_sql(&self, deadline: Deadline) -> Result<[u8; 16]> {
        let table = self.installation().secret_table()?;
        for _ in 0..2 {
            let rows = locks::without_index_locks(table.oid, || {
                self.read_latest(table, AttemptAction::Secret, &[], &[ColumnType::Uuid])
            })?;
            if let Some([Value::Uuid(secret)]) = rows.first().map(Vec::as_slice) {
                return Ok(**secret);
            }
            // The first caller inserts the secret, and concurrent callers wait for its transaction.
            let create = || self.run_attempt_action(table, AttemptAction::CreateSecret, &[], &[]);
            Self::with_deadline(deadline, create, || Error::InProgress)?;
        }
        Err(Error::Serialization)
    }
}

/// The value of `RETURNING created_at`, if a row was written.
fn returned_created_at(rows: &[Row<'_>]) -> Option<i64> {
    match rows.first().map(Vec::as_slice) {
        Some(&[Value::Timestamp(created_at)]) => Some(created_at),
        _ => None,
    }
}
