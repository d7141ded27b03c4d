//! Reads, inserts and deletes the records of a message batch, with one statement each.

use crate::error::{Error, Result};
use crate::identity::{Operation, RecordTable};
use crate::pg::arrays;
use crate::pg::memory::allocator;
use crate::record::{self, Record};
use crate::store::statements::Action;
use crate::store::{layout, rows, NewMessages, Store};
use crate::value::{ColumnType, Json, Text, Value};
use std::collections::{HashMap, HashSet};

impl<'a> Store<'a> {
    pub(in crate::store) fn find_many_by_sql(
        &self,
        subscriber: Text<'a>,
        message_ids: &[Text<'a>],
    ) -> Result<Vec<Option<Record<'a>>>> {
        let layout = layout::lookup(RecordTable::Messages);
        let arguments = [
            Value::Text(subscriber),
            Value::Texts(arrays::texts(self.memory, message_ids)),
        ];
        let mut kinds = vec![ColumnType::Text];
        kinds.extend(layout.read().map(|column| column.kind));
        kinds.push(ColumnType::Bigint);
        let rows = self.read_records(Action::FindMessages, layout, &arguments, &kinds)?;
        let mut found = HashMap::new();
        allocator::reserve(|| found.try_reserve(rows.len()));
        for row in &rows {
            if let [Value::Text(message_id), record @ ..] = self.without_xmin(row) {
                found.insert(message_id.bytes(), rows::read(layout.table, record)?);
            }
        }
        let of_each = message_ids.iter().map(|id| found.remove(id.bytes()));
        Ok(allocator::collect(of_each))
    }

    pub(in crate::store) fn reserve_many_by_sql(
        &self,
        new: &NewMessages<'_, 'a>,
    ) -> Result<Vec<bool>> {
        let layout = layout::lookup(RecordTable::Messages);
        let ids: Vec<Text<'a>> = new.messages.iter().map(|new| new.message_id).collect();
        let columns = new
            .messages
            .iter()
            .map(|new| record::request_columns(layout.table, &new.request));
        let columns = allocator::collect(columns);
        let list = |index: usize| {
            let json = |row: &Vec<Value<'a>>| json(row.get(index).copied());
            Value::Jsons(arrays::jsons(self.memory, columns.iter().map(json)))
        };
        let mut arguments = vec![
            Value::Text(new.subscriber),
            Value::Texts(arrays::texts(self.memory, &ids)),
        ];
        arguments.extend((0..layout.request.len()).map(list));
        let insert = || {
            self.write_records(
                Action::ReserveMessages,
                layout,
                &arguments,
                &[ColumnType::Text],
            )
        };
        let (table, primary_key) = (layout.name, layout.primary_key);
        let operation = Operation::Message;
        let rows = self.insert_until(operation, table, primary_key, new.deadline, insert)?;
        let won: HashSet<&[u8]> = rows
            .iter()
            .filter_map(|row| match row.as_slice() {
                [Value::Text(message_id)] => Some(message_id.bytes()),
                _ => None,
            })
            .collect();
        Ok(ids.iter().map(|id| won.contains(id.bytes())).collect())
    }

    /// Deletes records that this transaction inserted. Fails if any of them is not deleted.
    pub fn delete_many(&self, subscriber: Text<'a>, message_ids: &[Text<'a>]) -> Result<()> {
        let layout = layout::lookup(RecordTable::Messages);
        let arguments = [
            Value::Text(subscriber),
            Value::Texts(arrays::texts(self.memory, message_ids)),
        ];
        let gone = self.write_records(
            Action::DeleteMessages,
            layout,
            &arguments,
            &[ColumnType::Text],
        )?;
        // Fail if any record remains, because it would make every redelivery of its message look like a duplicate.
        if gone.len() == message_ids.len() {
            Ok(())
        } else {
            Err(Error::RecordNotDeleted)
        }
    }
}

fn json(value: Option<Value<'_>>) -> Option<Json<'_>> {
    match value {
        Some(Value::Json(json)) => Some(json),
        _ => None,
    }
}
