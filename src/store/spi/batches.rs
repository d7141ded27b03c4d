//! Reads, inserts and finishes the records of `debit_batch` and `run_batch`, with one statement each. The keys of a
//! batch have one table and one operation.

use crate::error::{Error, Result};
use crate::identity::{Identity, RecordTable};
use crate::pg::arrays;
use crate::pg::memory::allocator;
use crate::record::{self, Record, RecordResult};
use crate::store::plans::RunAs;
use crate::store::spi::{as_json, xmin_run_as};
use crate::store::statements::Action;
use crate::store::{BatchRecord, Deadline, Store, layout, rows};
use crate::value::{ColumnType, Json, Value};

impl<'a> Store<'a> {
    /// Whether these statements can run. Citus cannot keep the order of inserts across shards, and reading `ctid`
    /// needs the same privilege as reading `xmin`.
    pub(in crate::store) fn can_run_sets(&self) -> bool {
        let table = self
            .table
            .map(|table| self.installation.record_table(table));
        !self.installation.has_distributed_tables()
            && matches!(table, Some(Ok(table)) if xmin_run_as(table) == RunAs::Owner)
    }

    /// Returns the arguments $1 to $3 for the keys, of which there is at least one.
    fn key_arrays(&self, identities: impl Iterator<Item = Identity<'a>>) -> Vec<Value<'a>> {
        let (mut account_ids, mut scopes, mut keys) = (vec![], vec![], vec![]);
        let mut operation = Value::Null;
        for identity in identities {
            if let &[owner, name, Value::Text(key)] = identity.key().values() {
                match owner {
                    Value::Bigint(account_id) => account_ids.push(account_id),
                    Value::Text(scope) => scopes.push(scope),
                    _ => {}
                }
                keys.push(key);
                operation = name;
            }
        }
        let owners = match scopes.is_empty() {
            true => Value::Bigints(arrays::bigints(self.memory, account_ids.into_iter())),
            false => Value::Texts(arrays::texts(self.memory, &scopes)),
        };
        let keys = Value::Texts(arrays::texts(self.memory, &keys));
        vec![owners, operation, keys]
    }

    fn json_array(&self, elements: impl Iterator<Item = Option<Json<'a>>>) -> Value<'a> {
        Value::Jsons(arrays::jsons(self.memory, elements))
    }

    /// See [`Store::find_all`].
    pub(in crate::store) fn find_all_by_sql(
        &self,
        identities: &[Identity<'a>],
        mut found: impl FnMut(usize, Record<'a>),
    ) -> Result<()> {
        let Some(first) = identities.first() else {
            return Ok(());
        };
        let layout = layout::lookup(first.table());
        let action = match layout.table {
            RecordTable::Debits => Action::FindDebits,
            _ => Action::FindRequests,
        };
        // A row has the key's position, the record's columns, and `xmin`.
        let mut types = vec![ColumnType::Bigint];
        types.extend(layout.lookup_columns().map(|column| column.kind));
        types.push(ColumnType::Bigint);
        let arguments = self.key_arrays(identities.iter().copied());
        for row in self.read_records(action, layout, &arguments, &types)? {
            if let [Value::Bigint(position), record @ ..] = self.note_and_strip_xmin(&row) {
                found(*position as usize - 1, rows::read(layout.table, record)?);
            }
        }
        Ok(())
    }

    /// Inserts the records in their order, and returns whether each was inserted. Only a debit may have a result. Waits
    /// for concurrent inserts of the keys, and fails with 55P03 at the deadline.
    pub fn reserve_all(
        &self,
        records: &[BatchRecord<'a>],
        deadline: Deadline,
    ) -> Result<Vec<bool>> {
        let Some(&(first, ..)) = records.first() else {
            return Ok(vec![]);
        };
        self.prevent_if_read_only();
        let layout = layout::lookup(first.table());
        let action = match layout.table {
            RecordTable::Debits => Action::ReserveDebits,
            _ => Action::ReserveRequests,
        };
        // In both tables, the two columns after the key are `jsonb`.
        let bodies = allocator::collect(records.iter().map(|(_, request, result)| {
            let request = record::request_columns(layout.table, request);
            let result = record::result_columns(layout.table, result);
            let mut columns = request.into_iter().chain(result);
            [columns.next(), columns.next()].map(as_json)
        }));
        let mut arguments = self.key_arrays(records.iter().map(|&(identity, ..)| identity));
        arguments.extend([0, 1].map(|n| self.json_array(bodies.iter().map(|body| body[n]))));
        let types: Vec<ColumnType> = layout.key.iter().map(|column| column.kind).collect();
        let insert = || self.write_records(action, layout, &arguments, &types);
        let insert = || self.with_foreign_key(layout, insert);
        let (operation, table, primary_key) = (first.operation(), layout.name, layout.primary_key);
        let rows = self.insert_with_deadline(operation, table, primary_key, deadline, insert)?;
        let mut rows = rows.iter().peekable();
        let inserted = allocator::collect(records.iter().map(|(identity, ..)| {
            let is_own = |row: &&Vec<Value<'a>>| row[..] == *identity.key().values();
            rows.next_if(is_own).is_some()
        }));
        // A trigger may have changed a key.
        rows.next()
            .map_or(Ok(inserted), |_| Err(Error::RecordMissing))
    }

    /// See [`Store::finish_all`].
    pub(in crate::store) fn finish_all_by_sql(
        &self,
        results: &[(Identity<'a>, &RecordResult<'a>)],
    ) -> Result<()> {
        let Some(&(first, first_result)) = results.first() else {
            return Ok(());
        };
        let layout = layout::lookup(first.table());
        let outputs = || results.iter().map(|(_, result)| result.output);
        let mut arguments = self.key_arrays(results.iter().map(|&(identity, _)| identity));
        arguments.push(self.json_array(outputs().map(|output| output.response)));
        let action = if layout.table == RecordTable::Debits {
            Action::FinishDebits
        } else {
            let statuses = outputs().map(|output| output.http_status.unwrap_or_default().into());
            arguments.extend([
                Value::Bigints(arrays::bigints(self.memory, statuses)),
                first_result
                    .completed_at
                    .map_or(Value::Null, Value::Timestamp),
            ]);
            Action::FinishRequests
        };
        let finished = self.write_records(action, layout, &arguments, &[ColumnType::Int])?;
        if finished.len() < results.len() {
            return Err(Error::RecordMissing);
        }
        Ok(())
    }
}
