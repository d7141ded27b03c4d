//! Reads and advances a subscriber's position in a stream.

use crate::error::Result;
use crate::identity::Operation;
use crate::pg::{locks, probe, transaction};
use crate::store::layout::POSITIONS;
use crate::store::statements::Action;
use crate::store::{access_path, Deadline, Store, Stream, Wait};
use crate::value::{ColumnType, Value};
use core::ops::RangeInclusive;

fn key(stream: Stream<'_>) -> [Value<'_>; 2] {
    [Value::Text(stream.subscriber), Value::Text(stream.name)]
}

impl<'a> Store<'a> {
    /// Reads a position with a new snapshot, as [`Store::find`] does.
    pub fn position(&self, stream: Stream<'a>) -> Result<Option<i64>> {
        access_path::set_last(false);
        let relation = self.installation.positions()?;
        let rows = locks::without_index_locks(relation.oid, || {
            self.as_owner_with_xmin(
                relation,
                Action::Position,
                &key(stream),
                &[ColumnType::Bigint, ColumnType::Bigint],
            )
        })?;
        Ok(rows.first().and_then(|row| match *self.without_xmin(row) {
            [Value::Bigint(position)] => Some(position),
            _ => None,
        }))
    }

    /// If another transaction is advancing the stream's position, waits for it. Counts a timeout in the metrics.
    pub fn wait_for_advance(&self, stream: Stream<'a>, deadline: Deadline) -> Result<Wait> {
        let relation = self.installation.positions()?;
        let holder = probe::holder(relation.oid, POSITIONS.key, &key(stream));
        let result = self.wait_for(holder, Operation::Message, deadline);
        if result == Wait::TimedOut {
            Self::count_timeout(Operation::Message);
        }
        Ok(result)
    }

    /// Advances the position to the end of `accepted`. Returns false if the stored position is already at or above the
    /// start of that range.
    pub fn advance(
        &self,
        stream: Stream<'a>,
        accepted: RangeInclusive<i64>,
        deadline: Deadline,
    ) -> Result<bool> {
        let relation = self.installation.positions()?;
        let [subscriber, name] = key(stream);
        let now = Value::Timestamp(transaction::clock());
        let (first, last) = accepted.into_inner();
        let arguments = [
            subscriber,
            name,
            Value::Bigint(last),
            now,
            Value::Bigint(first),
        ];
        let moved = self.insert_until(
            Operation::Message,
            POSITIONS.name,
            POSITIONS.primary_key,
            deadline,
            || self.as_owner(relation, Action::Advance, &arguments, &[ColumnType::Bigint]),
        )?;
        Ok(!moved.is_empty())
    }
}
