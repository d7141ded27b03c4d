//! Direct access for message batches. The table is opened once, and messages are processed in ID order.

use crate::identity::{Identity, RecordTable};
use crate::pg::durability;
use crate::pg::memory::allocator;
use crate::record::RecordResult;
use crate::store::heap::relation::OpenTable;
use crate::store::heap::{write, Direct, HeapAccess, IndexLookup};
use crate::store::{late_commit, Deadline, NewMessage, NewMessages, NewRecord};
use crate::value::{Row, Text, Value};
use pgrx::pg_sys;

impl<'a> HeapAccess<'a> {
    /// Reads the row and the `xmin` of each message ID's record. The IDs must be sorted.
    pub fn find_many(
        &self,
        subscriber: Text<'a>,
        message_ids: &[Text<'a>],
    ) -> Direct<Vec<IndexLookup<(Row<'a>, u32)>>> {
        self.absent_ids.take();
        let Some(open) = self.open_record(RecordTable::Messages, pg_sys::AccessShareLock) else {
            return Direct::Declined;
        };
        let key = |&message_id: &Text<'a>| Identity::message(subscriber, message_id).key();
        let keys = allocator::collect(message_ids.iter().map(key));
        // SAFETY: the slot holds a row of this table.
        let found = open.lookup_many(&keys, |slot| unsafe {
            (open.read(self.memory, slot), durability::xmin(slot))
        });
        let mut absent_ids = self.absent_ids.borrow_mut();
        *absent_ids = allocator::with_capacity(message_ids.len());
        for (message_id, found) in message_ids.iter().zip(&found) {
            if matches!(found, IndexLookup::NoEntry) {
                absent_ids.push(message_id.bytes());
            }
        }
        // Keep the table open only if some message has no record, so that an insert follows. Otherwise the
        // application's effect may run next, and DDL in the effect would fail on an open table.
        if found
            .iter()
            .any(|found| !matches!(found, IndexLookup::Row(_)))
        {
            self.record.set(Some(open.handle));
        }
        Direct::Done(found)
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
            return Direct::Declined;
        };
        let insert = |message: &NewMessage<'a>| {
            // SAFETY: the table is locked for writing, and `row_of` builds the row for it.
            unsafe { write::insert_nowait(&open, &row_of(&open, subscriber, message)).won }
        };
        let inserted = allocator::collect(messages.take_while(insert));
        self.release(RecordTable::Messages, open);
        Direct::Done(inserted)
    }

    /// Inserts the records of several messages, and returns whether each was inserted.
    pub fn reserve_many(&self, new: &NewMessages<'_, 'a>) -> Direct<Vec<bool>> {
        let Some(open) = self.open_record(RecordTable::Messages, pg_sys::RowExclusiveLock) else {
            return Direct::Declined;
        };
        let mut results = allocator::with_capacity(new.messages.len());
        for message in new.messages {
            let row = row_of(&open, new.subscriber, message);
            // SAFETY: the table is locked for writing, and `row_of` built the row for it.
            let inserted = unsafe {
                if new.deadline.is_finite() {
                    write::insert_nowait(&open, &row)
                } else {
                    write::insert(&open, &row, self.was_absent(message.message_id))
                }
            };
            results.push(inserted.won);
            // Stop at a conflict: the caller must wait for this message ID before inserting a later one, or two batches
            // could deadlock.
            if !inserted.won && new.deadline.is_finite() {
                break;
            }
        }
        self.release(RecordTable::Messages, open);
        Direct::Done(results)
    }
}

/// The columns of a message's record. They do not depend on the deadline.
fn row_of<'a>(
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
