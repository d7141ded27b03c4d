//! Converts between records and the rows that both access paths read and write.

use crate::error::{Error, Result};
use crate::identity::RecordTable;
use crate::pg::{roles, setting};
use crate::record::{self, AttemptDetails, AttemptRecord, HistoryEntry, Record};
use crate::store::{Author, Store};
use crate::value::{Row, Value};

/// Decodes a row that has the table's lookup columns. Fails if it is not a valid record.
pub fn read<'a>(table: RecordTable, row: &[Value<'a>]) -> Result<Record<'a>> {
    record::read(table, row).ok_or(Error::InvalidRecord)
}

impl<'a> Store<'a> {
    /// Decodes the row of an attempt, and notes its `xmin`, so that a replay can wait until that commit is durable.
    pub(super) fn decode_attempt(&self, row: &[Value<'a>]) -> Result<AttemptRecord<'a>> {
        let found = AttemptRecord::read(row).ok_or(Error::InvalidRecord)?;
        self.note_xmin(found.xmin);
        Ok(found)
    }

    /// Converts an attempt's details to the values of the record's attempt columns.
    pub(super) fn attempt_values(&self, details: &AttemptDetails<'a>) -> Row<'a> {
        let token = details.token.map(|token| self.memory().uuid(token));
        record::attempt_columns(details, token)
    }

    /// The non-key columns of a new history row, in the order of `layout::HISTORY`.
    pub(super) fn history_values(
        &self,
        entry: &HistoryEntry<'a>,
        author: Author,
    ) -> [Value<'a>; 8] {
        let text = |bytes: Vec<u8>| Value::Text(self.memory.text(&bytes));
        let uuid = |token| Value::Uuid(self.memory.uuid(token));
        let ([role, login_role], application) = match author {
            Author::Caller => (
                roles::names_of_callers(),
                setting::value(c"application_name"),
            ),
            Author::Unknown => ([Vec::new(), Vec::new()], None),
        };
        [
            Value::Text(entry.event.name()),
            Value::Int(entry.number),
            entry.token.map_or(Value::Null, uuid),
            entry.note.map_or(Value::Null, Value::Text),
            Value::Timestamp(entry.happened_at),
            text(role),
            text(login_role),
            application.map_or(Value::Null, text),
        ]
    }
}
