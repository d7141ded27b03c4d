//! Attempts at effects outside the database. There are few of them, so that this one way is enough.

use crate::error::{Error, Result};
use crate::identity::{Identity, RecordTable};
use crate::pg::spi::{self, StatementRun};
use crate::pg::{arrays, locks, roles, setting, transaction, waiting};
use crate::record::{self, AttemptDetails, AttemptRecord, HistoryEntry, RecordResult};
use crate::store::heap::access_path;
use crate::store::installation::TableRef;
use crate::store::layout::{self, Layout};
use crate::store::plans::{self, RunAs};
use crate::store::spi::NOT_THERE;
use crate::store::statements::{attempt_columns, Action, OnAttempts};
use crate::store::{late_commit, Deadline, NewRecord, StaleAttemptQuery, Store};
use crate::value::{ColumnType, Row, Value};

/// A way to run a statement on one of the tables.
type StatementRunner<'a> =
    fn(&Store<'a>, TableRef, OnAttempts, &[Value<'a>], &[ColumnType]) -> Result<Vec<Row<'a>>>;

impl<'a> Store<'a> {
    fn layout() -> &'static Layout {
        layout::of(RecordTable::Requests)
    }

    /// Runs a statement on one of the tables, in its owner's name.
    fn on_attempts(
        &self,
        relation: TableRef,
        action: OnAttempts,
        arguments: &[Value<'a>],
        answer: &[ColumnType],
    ) -> Result<Vec<Row<'a>>> {
        access_path::set_last(false);
        self.as_owner(relation, Action::Attempt(action), arguments, answer)
    }

    /// The same for a reading statement, with what is committed now.
    fn latest(
        &self,
        relation: TableRef,
        action: OnAttempts,
        arguments: &[Value<'a>],
        answer: &[ColumnType],
    ) -> Result<Vec<Row<'a>>> {
        let installation = self.installation();
        let action = Action::Attempt(action);
        let plan = |connection: &_| plans::of(connection, installation, action, RunAs::Owner);
        let run = StatementRun {
            arguments,
            answer,
            table: installation.named(relation),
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
        let columns = attempt_columns(Self::layout());
        let kinds: Vec<ColumnType> = columns.map(|column| column.kind).collect();
        let key = identity.key();
        let rows = locks::without_index_locks(relation.oid, || {
            by(self, relation, OnAttempts::Find, key.values(), &kinds)
        })?;
        rows.first().map(|row| read(row)).transpose()
    }

    fn details(&self, details: &AttemptDetails<'a>) -> Row<'a> {
        let token = details.token.map(|token| self.memory().uuid(token));
        record::attempt_columns(details, token)
    }
}

fn read<'a>(row: &[Value<'a>]) -> Result<AttemptRecord<'a>> {
    AttemptRecord::read(row).ok_or(super::UNREADABLE)
}

impl<'a> Store<'a> {
    /// Reads a record with all that is stored of its attempt, as [`Store::find`] does.
    pub fn find_attempt(&self, identity: Identity<'a>) -> Result<Option<AttemptRecord<'a>>> {
        self.look_up(identity, Self::on_attempts)
    }

    /// Waits for another transaction that is inserting the record or changing it. Answers false where that
    /// takes longer than until the deadline; the caller then ends the call, or is within `and_going_on`.
    pub fn wait_for_change(&self, identity: Identity<'a>, deadline: Deadline) -> Result<bool> {
        Ok(self.settled(identity, deadline)?.is_some())
    }

    /// Fails where what was found is no longer what is committed, as can be above READ COMMITTED.
    pub fn require_current(
        &self,
        identity: Identity<'a>,
        found: Option<&AttemptRecord<'a>>,
    ) -> Result<()> {
        if transaction::has_one_snapshot()
            && self.look_up(identity, Self::latest)?.as_ref() != found
        {
            return Err(Error::SerializationFailure);
        }
        Ok(())
    }

    /// Inserts the record of a first attempt, and answers when that was; nothing where the key is taken.
    pub fn reserve_attempt(
        &self,
        new: &NewRecord<'_, 'a>,
        details: &AttemptDetails<'a>,
    ) -> Result<Option<i64>> {
        let layout = Self::layout();
        let relation = self.installation().record_table(layout.table)?;
        let arguments = [
            new.identity.key().values(),
            &record::request_columns(layout.table, new.request),
            &record::result_columns(layout.table, new.result),
            &self.details(details),
        ]
        .concat();
        let time = [ColumnType::Timestamp];
        let insert = || self.on_attempts(relation, OnAttempts::Reserve, &arguments, &time);
        Ok(made_at(&self.inserting(
            new.identity.operation(),
            layout.name,
            layout.primary_key,
            new.deadline,
            insert,
        )?))
    }

    /// Changes an attempt, after waiting for whoever else is changing it, unless its state, token,
    /// lease or recovery point are no longer those that were found; answers whether it did.
    pub fn change_attempt(
        &self,
        identity: Identity<'a>,
        found: &AttemptRecord<'a>,
        result: &RecordResult<'a>,
        details: &AttemptDetails<'a>,
        deadline: Deadline,
    ) -> Result<bool> {
        late_commit::note_write();
        let layout = Self::layout();
        let relation = self.installation().record_table(layout.table)?;
        let before = self.details(&found.details);
        let [_, lease_until, token, recovery_point, recovery_data, ..] = before[..] else {
            return Err(NOT_THERE);
        };
        let state = Value::Text(found.record.state.name());
        let arguments = [
            identity.key().values(),
            &[state, token, lease_until, recovery_point, recovery_data],
            &record::result_columns(layout.table, result),
            &self.details(details),
        ]
        .concat();
        let time = [ColumnType::Timestamp];
        let change = || self.on_attempts(relation, OnAttempts::Change, &arguments, &time);
        let too_long = || Self::too_long(identity.operation());
        Ok(made_at(&until(deadline, change, too_long)?).is_some())
    }

    /// Locks pending attempts whose lease has expired, the longest of them first and those that were
    /// given back last, and passes over those that somebody else has locked.
    pub fn stale_attempts(
        &self,
        stale: &StaleAttemptQuery<'_, 'a>,
    ) -> Result<Vec<(Identity<'a>, AttemptRecord<'a>)>> {
        let layout = Self::layout();
        let relation = self.installation().record_table(layout.table)?;
        let arguments = [
            Value::Timestamp(stale.now),
            stale.operation.map_or(Value::Null, Value::Text),
            stale.scopes.map_or(Value::Null, |scopes| {
                Value::Texts(arrays::texts(self.memory(), scopes))
            }),
            Value::Bigint(stale.most),
        ];
        let columns = layout.key.iter().chain(attempt_columns(layout));
        let kinds: Vec<ColumnType> = columns.map(|column| column.kind).collect();
        let rows = locks::without_index_locks(relation.oid, || {
            self.on_attempts(relation, OnAttempts::Stale, &arguments, &kinds)
        })?;
        rows.iter()
            .map(|row| match row.as_slice() {
                &[Value::Text(scope), Value::Text(operation), Value::Text(request_key), ref rest @ ..] =>
                {
                    let identity = Identity::Request {
                        scope,
                        operation,
                        request_key,
                    };
                    Ok((identity, read(rest)?))
                }
                _ => Err(super::UNREADABLE),
            })
            .collect()
    }

    /// What was done to a key's attempts, in the order of time.
    pub fn history(&self, identity: Identity<'a>) -> Result<Vec<HistoryEntry<'a>>> {
        let history = self.installation().history()?;
        let kinds: Vec<ColumnType> = layout::entry().iter().map(|column| column.kind).collect();
        let key = identity.key();
        let rows = locks::without_index_locks(history.oid, || {
            self.on_attempts(history, OnAttempts::History, key.values(), &kinds)
        })?;
        Ok(rows
            .iter()
            .filter_map(|row| HistoryEntry::read(row))
            .collect())
    }

    /// Adds to it.
    pub fn note(&self, identity: Identity<'a>, entry: &HistoryEntry<'a>) -> Result<()> {
        let history = self.installation().history()?;
        let memory = self.memory();
        let text = |text: Vec<u8>| Value::Text(memory.text(&text));
        let [role, login_role] = roles::names_of_callers();
        let application = setting::value(c"application_name");
        let arguments = [
            identity.key().values(),
            &[
                Value::Text(entry.event.name()),
                Value::Int(entry.number),
                entry
                    .token
                    .map_or(Value::Null, |token| Value::Uuid(memory.uuid(token))),
                entry.note.map_or(Value::Null, Value::Text),
                text(role),
                text(login_role),
                application.map_or(Value::Null, text),
            ],
        ]
        .concat();
        self.on_attempts(history, OnAttempts::Note, &arguments, &[])?;
        Ok(())
    }

    /// The secret by which providers' keys are made, which comes to be when it is first asked for.
    pub fn secret(&self, deadline: Deadline) -> Result<[u8; 16]> {
        let secret = self.installation().secret()?;
        for _ in 0..2 {
            let rows = locks::without_index_locks(secret.oid, || {
                self.latest(secret, OnAttempts::Secret, &[], &[ColumnType::Uuid])
            })?;
            if let Some([Value::Uuid(found)]) = rows.first().map(Vec::as_slice) {
                return Ok(**found);
            }
            // The first one to ask makes it; who asks meanwhile waits for him.
            let make = || self.on_attempts(secret, OnAttempts::MakeSecret, &[], &[]);
            until(deadline, make, || Error::InProgress)?;
        }
        Err(Error::SerializationFailure)
    }
}

/// Runs a statement that may wait for another transaction, no longer than until the deadline.
fn until<T>(
    deadline: Deadline,
    statement: impl FnOnce() -> Result<T>,
    too_long: impl Fn() -> Error,
) -> Result<T> {
    match deadline.left() {
        None => statement(),
        Some(limit) => waiting::limited(limit, statement, too_long),
    }
}

/// What a statement answers that says when the record was made.
fn made_at(rows: &[Row<'_>]) -> Option<i64> {
    match rows.first().map(Vec::as_slice) {
        Some(&[Value::Timestamp(created_at)]) => Some(created_at),
        _ => None,
    }
}
