//! The SQL access path for attempts. The functions ending in `_by_sql` are documented with their callers in
//! `store/attempts.rs`.

use crate::error::{Error, Result};
use crate::identity::{Identity, RecordTable};
use crate::pg::memory::allocator;
use crate::pg::spi::{self, StatementRun};
use crate::pg::{arrays, locks, roles, transaction};
use crate::record::{self, AttemptRecord, HistoryEntry, RecordResult};
use crate::store::installation::TableRef;
use crate::store::layout::{self, Layout};
use crate::store::plans;
use crate::store::spi::xmin_reader;
use crate::store::statements::{Action, AttemptAction};
use crate::store::{access_path, late_commit, Deadline, NewRecord, StaleAttemptQuery, Store};
use crate::value::{ColumnType, Row, Value};
use std::collections::HashSet;

/// A method that runs a statement: `Store::on_attempts`, which uses the snapshot of the transaction's isolation level,
/// or `Store::latest`, which uses the latest snapshot.
type StatementRunner<'a> =
    fn(&Store<'a>, TableRef, AttemptAction, &[Value<'a>], &[ColumnType]) -> Result<Vec<Row<'a>>>;

impl<'a> Store<'a> {
    fn layout() -> &'static Layout {
        layout::lookup(RecordTable::Requests)
    }

    /// Runs a statement as the table's owner.
    fn on_attempts(
        &self,
        relation: TableRef,
        action: AttemptAction,
        arguments: &[Value<'a>],
        result_types: &[ColumnType],
    ) -> Result<Vec<Row<'a>>> {
        self.as_owner_with_xmin(relation, Action::Attempt(action), arguments, result_types)
    }

    /// Runs a query as the table's owner, with the latest snapshot at any isolation level.
    fn latest(
        &self,
        relation: TableRef,
        action: AttemptAction,
        arguments: &[Value<'a>],
        result_types: &[ColumnType],
    ) -> Result<Vec<Row<'a>>> {
        let installation = self.installation();
        let action = Action::Attempt(action);
        let plan =
            |connection: &_| plans::lookup(connection, installation, action, xmin_reader(relation));
        let run = StatementRun {
            arguments,
            result_types,
            table: installation.named_table(relation),
        };
        Ok(roles::as_owner(relation.owner, || {
            spi::read_latest(self.memory(), plan, &run)
        })?)
    }

    fn look_up(
        &self,
        identity: Identity<'a>,
        by: StatementRunner<'a>,
    ) -> Result<Option<AttemptRecord<'a>>> {
        let relation = self.installation().record_table(RecordTable::Requests)?;
        let kinds = Self::attempt_types();
        let key = identity.key();
        let rows = locks::without_index_locks(relation.oid, || {
            by(self, relation, AttemptAction::Find, key.values(), &kinds)
        })?;
        rows.first().map(|row| self.read_attempt(row)).transpose()
    }

    /// The types of the columns that [`AttemptRecord::read`] decodes.
    fn attempt_types() -> Vec<ColumnType> {
        let types = Self::layout().read_attempt().map(|column| column.kind);
        types.chain([ColumnType::Bigint]).collect()
    }

    pub(in crate::store) fn find_attempt_by_sql(
        &self,
        identity: Identity<'a>,
    ) -> Result<Option<AttemptRecord<'a>>> {
        self.look_up(identity, Self::on_attempts)
    }

    /// Fails with 40001 if the transaction's snapshot shows an outdated record, which is possible above READ
    /// COMMITTED.
    pub fn require_current(
        &self,
        identity: Identity<'a>,
        found: Option<&AttemptRecord<'a>>,
    ) -> Result<()> {
        if transaction::uses_xact_snapshot()
            && self.look_up(identity, Self::latest)?.as_ref() != found
        {
            return Err(Error::Serialization);
        }
        Ok(())
    }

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
        let time = [ColumnType::Timestamp];
        let insert = || self.on_attempts(relation, AttemptAction::Reserve, &arguments, &time);
        Ok(returned_time(&self.insert_until(
            new.identity.operation(),
            layout.name,
            layout.primary_key,
            new.deadline,
            insert,
        )?))
    }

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
        let time = [ColumnType::Timestamp];
        let changed = self.on_attempts(relation, AttemptAction::Change, &arguments, &time)?;
        Ok(!changed.is_empty())
    }

    /// Locks and returns the attempts whose lease has expired, oldest first, followed by released attempts. Skips
    /// locked rows.
    ///
    /// Lists the candidates first and locks them by key, because Citus cannot lock rows on several shards in one
    /// statement.
    pub fn stale_attempts(
        &self,
        stale: &StaleAttemptQuery<'_, 'a>,
    ) -> Result<Vec<(Identity<'a>, AttemptRecord<'a>)>> {
        access_path::set_last(false);
        transaction::prevent_if_read_only(c"SELECT FOR UPDATE");
        let relation = self.installation().record_table(RecordTable::Requests)?;
        let kinds = Self::attempt_types();
        locks::without_index_locks(relation.oid, || {
            let (mut locked, mut tried) = (Vec::new(), HashSet::new());
            let mut limit = stale.max_rows;
            loop {
                // List more candidates than needed, because concurrent transactions may have locked the first ones.
                limit = limit.saturating_mul(4);
                let candidates = self.list_stale(relation, stale, limit)?;
                allocator::reserve(|| tried.try_reserve(candidates.len()));
                for &identity in candidates
                    .iter()
                    .filter(|&&key| tried.insert(key.to_owned()))
                {
                    let arguments =
                        [identity.key().values(), &[Value::Timestamp(stale.now)]].concat();
                    if let Some(row) = self
                        .on_attempts(relation, AttemptAction::LockStale, &arguments, &kinds)?
                        .pop()
                    {
                        allocator::push(&mut locked, (identity, self.read_attempt(&row)?));
                    }
                    if locked.len() as i64 == stale.max_rows {
                        return Ok(locked);
                    }
                }
                if (candidates.len() as i64) < limit {
                    return Ok(locked);
                }
            }
        })
    }

    /// Returns the identities of up to `limit` attempts without a valid lease that match `stale`.
    fn list_stale(
        &self,
        relation: TableRef,
        stale: &StaleAttemptQuery<'_, 'a>,
        limit: i64,
    ) -> Result<Vec<Identity<'a>>> {
        let arguments = [
            Value::Timestamp(stale.now),
            stale.operation.map_or(Value::Null, Value::Text),
            stale.scopes.map_or(Value::Null, |scopes| {
                Value::Texts(arrays::texts(self.memory(), scopes))
            }),
            Value::Bigint(limit),
        ];
        let action = if self.installation().is_distributed(relation) {
            AttemptAction::ListStaleOnShards
        } else {
            AttemptAction::ListStale
        };
        let rows = self.on_attempts(relation, action, &arguments, &[ColumnType::Text; 3])?;
        let identity = |row: &Row<'a>| match row[..] {
            [Value::Text(scope), Value::Text(operation), Value::Text(request_key)] => {
                Some(Identity::Request {
                    scope,
                    operation,
                    request_key,
                })
            }
            _ => None,
        };
        Ok(allocator::collect(rows.iter().filter_map(identity)))
    }

    pub(in crate::store) fn history_by_sql(
        &self,
        identity: Identity<'a>,
    ) -> Result<Vec<HistoryEntry<'a>>> {
        let history = self.installation().history()?;
        let kinds: Vec<ColumnType> = layout::entry().map(|column| column.kind).collect();
        let key = identity.key();
        let rows = locks::without_index_locks(history.oid, || {
            self.on_attempts(history, AttemptAction::History, key.values(), &kinds)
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
        access_path::set_last(false);
        let history = self.installation().history()?;
        let arguments = [identity.key().values(), values].concat();
        self.on_attempts(history, AttemptAction::AddHistory, &arguments, &[])?;
        Ok(())
    }

    pub(in crate::store) fn secret_by_sql(&self, deadline: Deadline) -> Result<[u8; 16]> {
        let secret = self.installation().secret()?;
        for _ in 0..2 {
            let rows = locks::without_index_locks(secret.oid, || {
                self.latest(secret, AttemptAction::Secret, &[], &[ColumnType::Uuid])
            })?;
            if let Some([Value::Uuid(found)]) = rows.first().map(Vec::as_slice) {
                return Ok(**found);
            }
            // The first caller inserts the secret, and concurrent callers wait for its transaction.
            let make = || self.on_attempts(secret, AttemptAction::CreateSecret, &[], &[]);
            Self::run_until(deadline, make, || Error::InProgress)?;
        }
        Err(Error::Serialization)
    }
}

/// The value of `RETURNING created_at`, if a row was written.
fn returned_time(rows: &[Row<'_>]) -> Option<i64> {
    match rows.first().map(Vec::as_slice) {
        Some(&[Value::Timestamp(created_at)]) => Some(created_at),
        _ => None,
    }
}
