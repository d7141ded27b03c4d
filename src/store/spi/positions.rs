//! Reads and advances a subscriber's position in a stream.

use crate::error::Result;
use crate::identity::Operation;
use crate::pg::{locks, probe, transaction};
use crate::store::layout::POSITIONS;
use crate::store::statements::Action;
use crate::store::{Deadline, Store, Stream, Wait, access_path};
use crate::value::{ColumnType, Value};
use core::ops::RangeInclusive;

fn primary_key(stream: Stream<'_>) -> [Value<'_>; 2] {
    [Value::Text(stream.subscriber), Value::Text(stream.name)]
}

impl<'a> Store<'a> {
    /// Returns the stream's last accepted position, if it has one. Uses the same kind of snapshot as [`Store::find`].
    pub fn position(&self, stream: Stream<'a>) -> Result<Option<i64>> {
        access_path::set_last("spi");
        let relation = self.installation.positions()?;
        let types = [ColumnType::Bigint; 2]; // The position and `xmin`.
        let rows = locks::without_index_locks(relation.oid, || {
            self.run_with_xmin(relation, Action::Position, &primary_key(stream), &types)
        })?;
        match rows.first().map(|row| self.note_and_strip_xmin(row)) {
            Some([Value::Bigint(position)]) => Ok(Some(*position)),
            _ => Ok(None),
        }
    }

    /// If another transaction is advancing the stream's position, waits for it. Counts a timeout in the metrics.
    pub fn wait_for_advance(&self, stream: Stream<'a>, deadline: Deadline) -> Result<Wait> {
        let relation = self.installation.positions()?;
        let holder = probe::holder(relation.oid, POSITIONS.key, &primary_key(stream));
        let wait = self.wait_for(holder, Operation::Message, deadline);
        if wait == Wait::TimedOut {
            Self::count_timeout(Operation::Message);
        }
        Ok(wait)
    }

    /// Advances the position to the end of `accepted`. Returns false if it has already reached that range's start.
    pub fn advance(
        &self,
        stream: Stream<'a>,
        accepted: RangeInclusive<i64>,
        deadline: Deadline,
    ) -> Result<bool> {
        let relation = self.installation.positions()?;
        let [subscriber, name] = primary_key(stream);
        let now = Value::Timestamp(transaction::clock());
        let (first, last) = accepted.into_inner();
        let arguments = [
            subscriber,
            name,
            Value::Bigint(last),
            now,
            Value::Bigint(first),
        ];
        let types = [ColumnType::Bigint];
        let upsert = || self.run_as_owner(relation, Action::Advance, &arguments, &types);
        let (table, key) = (POSITIONS.name, POSITIONS.primary_key);
        let rows = self.insert_with_deadline(Operation::Message, table, key, deadline, upsert)?;
        Ok(!rows.is_empty())
    }
}
