//! Direct access for message batches. The table is opened once, and messages are processed in ID order.

use crate::identity::{Identity, RecordTable};
use crate::pg::durability;
use crate::pg::memory::allocator;
use crate::record::RecordResult;
use crate::store::heap::relation::OpenTable;
use crate::store::heap::{Direct, HeapAccess, IndexLookup, write};
use crate::store::{Deadline, NewMessage, NewMessages, NewRecord, late_commit};
use crate::value::{Row, Text, Value};
use pgrx::pg_sys;

impl<'a> HeapAccess<'a> {
    /// Reads the row and the `xmin` of each message ID's record. The IDs must be sorted.
    pub fn find_many(
        &self,
        subscriber: Text<'a>,
        message_ids: &[Text<'a>],
    ) -> Direct<Vec<IndexLookup<(Row<'a>, u32)>>> {
        self.absent_ids.take(); // Discards the result of the previous lookup.
        let Some(open) = self.open_record(RecordTable::Messages, pg_sys::AccessShareLock) else {
            return Direct::NeedsSql;
        };
        let key = |&message_id: &Text<'a>| Identity::message(subscriber, message_id).key();
        // SAFETY: the slot holds a row of this table.
        let lookups = open.lookup_many(message_ids.iter().map(key), |_, slot| unsafe {
            (open.read(self.memory, slot), durability::xmin(slot))
        });
        let mut absent_ids = self.absent_ids.borrow_mut();
        *absent_ids = allocator::with_capacity(message_ids.len());
        for (message_id, found) in message_ids.iter().zip(&lookups) {
            if matches!(found, IndexLookup::NoEntry) {
                absent_ids.push(message_id.bytes());
            }
        }
        // Keep the table open only if some message has no record, so that an insert follows. Otherwise the
        // application's effect may run next, and DDL in the effect would fail on an open table.
        let has_record = |found: &IndexLookup<_>| matches!(found, IndexLookup::Row(_));
        if !lookups.iter().all(has_record) {
            self.record_handle.set(Some(open.handle));
        }
        Direct::Done(lookups)
    }

    /// Whether the last [`HeapAccess::find_many`] found no index entry for this message ID.
    pub fn was_absent(&self, message_id: Text<'a>) -> bool {
        let absent_ids = self.absent_ids.borrow();
        absent_ids.binary_search(&message_id.bytes()).is_ok()
    }

    /// Inserts the records of messages without looking them up, and stops at the first conflict. Never waits for a key.
    /// Returns the messages that were inserted.
    pub fn reserve_until_conflict(
        &self,
        subscriber: Text<'a>,
        messages: impl Iterator<Item = NewMessage<'a>>,
    ) -> Direct<Vec<NewMessage<'a>>> {
        let Some(open) = self.open_record(RecordTable::Messages, pg_sys::RowExclusiveLock) else {
            return Direct::NeedsSql;
        };
        let insert = |message: &NewMessage<'a>| {
            let row = message_values(&open, subscriber, message);
            // SAFETY: the table is locked for writing, and `message_values` built the row for it.
            unsafe { write::insert_nowait(&open, &row).is_inserted }
        };
        let inserted = allocator::collect(messages.take_while(insert));
        self.keep_or_close(RecordTable::Messages, open);
        Direct::Done(inserted)
    }

    /// Inserts the records of several messages, and returns whether each was inserted. If the deadline is finite, never
    /// waits for a key, and stops after the first conflict.
    pub fn reserve_many(&self, new: &NewMessages<'_, 'a>) -> Direct<Vec<bool>> {
        let Some(open) = self.open_record(RecordTable::Messages, pg_sys::RowExclusiveLock) else {
            return Direct::NeedsSql;
        };
        let mut inserted = allocator::with_capacity(new.messages.len());
        for message in new.messages {
            let row = message_values(&open, new.subscriber, message);
            // SAFETY: the table is locked for writing, and `message_values` built the row for it.
            let result = unsafe {
                if new.deadline.is_finite() {
                    write::insert_nowait(&open, &row)
                } else {
                    write::insert(&open, &row, self.was_absent(message.message_id))
                }
            };
            inserted.push(result.is_inserted);
            // Stop at a conflict: the caller must wait for this message ID before inserting a later one, or two batches
            // could deadlock.
            if !result.is_inserted && new.deadline.is_finite() {
                break;
            }
        }
        self.keep_or_close(RecordTable::Messages, open);
        Direct::Done(inserted)
    }
}

/// Returns a message's new row as attribute numbers and values. The last two fields of `record` are only placeholders.
fn message_values<'a>(
    open: &OpenTable<'_>,
    subscriber: Text<'a>,
    message: &NewMessage<'a>,
) -> Vec<(i16, Value<'a>)> {
    let record = NewRecord {
        identity: Identity::message(subscriber, message.message_id),
        request: &message.request,
        result: &RecordResult::COMPLETED,
        updated_account: None,
        deadline: Deadline::NEVER,
    };
    open.columns.record_values(&record, late_commit::now())
}
