//! Decides which deliveries of a batch are new. A delivery is one element of the batch; several can have the same ID.

use crate::error::{Error, INVALID_ARGUMENT, Result};
use crate::identity::{Identity, Operation};
use crate::message::batch::{Delivery, MessageBatch, incoming_request};
use crate::message::reserve::{ReservedBatch, reserve_batch};
use crate::once::count;
use crate::once::replay::{Durability, wait_until_durable};
use crate::pg::memory::allocator;
use crate::record::{self, RecordState, ReplayVerdict, StoredComparison};
use crate::store::{Deadline, Store};
use crate::value::Text;

/// The classification of one delivery in a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MessageDecision {
    /// The message is new, and this transaction must apply it.
    Accepted,
    /// An earlier call accepted the same message.
    Duplicate,
    /// The same message appears earlier in this batch.
    DuplicateInBatch,
    /// The message ID was already used with different content.
    Mismatch,
    /// The message ID was abandoned with `abandon_request`.
    Abandoned,
    /// The message ID was used before, and only a tombstone remains of its record.
    Gone,
    /// The message ID is invalid, or the message is new and exceeds the limits on stored content.
    Failed,
}

impl MessageDecision {
    pub fn name(self) -> Text<'static> {
        match self {
            MessageDecision::Accepted => constant_text!("accepted"),
            MessageDecision::Duplicate => constant_text!("duplicate"),
            MessageDecision::DuplicateInBatch => constant_text!("duplicate_in_batch"),
            MessageDecision::Mismatch => constant_text!("mismatch"),
            MessageDecision::Abandoned => RecordState::Abandoned.name(),
            MessageDecision::Gone => RecordState::Gone.name(),
            MessageDecision::Failed => constant_text!("failed"),
        }
    }
}

/// The result of [`decide_many`]. Each vector has one element per delivery.
pub struct DecidedBatch {
    pub decisions: Vec<MessageDecision>,
    /// For each delivery, the index of the first delivery with the same message ID.
    pub first_indexes: Vec<usize>,
    /// The validation error of each failed message, stored at the index of its first delivery.
    pub errors: Vec<Option<Error>>,
}

/// Classifies the deliveries as if `accept_message` were called for each in batch order, and inserts records for the
/// new messages. Fails with 55P03 if `deadline` passes while waiting, and with 40001 if the inserts keep conflicting.
pub fn decide_many<'a>(
    store: &Store<'a>,
    batch: &MessageBatch<'a>,
    deadline: Deadline,
) -> Result<DecidedBatch> {
    let reserved = reserve_batch(store, batch, deadline)?;
    // The caller discards duplicates, so a crash must not erase the records that made them duplicates.
    wait_until_durable(store, Operation::Message, deadline, Durability::Session)?;
    Ok(DecidedBatch {
        decisions: classify(batch, &reserved, store.now())?,
        first_indexes: reserved.first_indexes,
        errors: reserved.errors,
    })
}

/// Compares each delivery with the record of its message, and counts the verdicts in the metrics.
fn classify<'a>(
    batch: &MessageBatch<'a>,
    reserved: &ReservedBatch<'a>,
    now: i64,
) -> Result<Vec<MessageDecision>> {
    let ReservedBatch {
        first_indexes,
        records,
        is_inserted,
        errors,
    } = reserved;
    let (contract, subscriber, deliveries) = (&batch.contract, batch.subscriber, &batch.deliveries);
    // Prepare one comparison per record, so that its rules are parsed only once for all its deliveries.
    let comparisons = allocator::collect(records.iter().map(|record| {
        let record = record.as_ref()?;
        Some(StoredComparison::new(&record.request))
    }));
    let decide = |(i, delivery): (usize, &Delivery<'a>)| {
        let first = first_indexes[i];
        if errors[first].is_some() {
            return Ok(MessageDecision::Failed);
        }
        let (Some(record), Some(comparison)) = (&records[first], &comparisons[first]) else {
            // Every insert of this message conflicted, and no lookup found its record.
            return Err(Error::Serialization);
        };
        if is_inserted[i] {
            return Ok(MessageDecision::Accepted);
        }
        let identity = Identity::message(subscriber, delivery.id());
        let request = incoming_request(subscriber, delivery.id(), delivery.message, contract);
        let verdict = record::replay_one_of_many(record, comparison, &request, now);
        count::verdict(identity, record, &verdict, now);
        match verdict {
            ReplayVerdict::Replay(_) if first == i => Ok(MessageDecision::Duplicate),
            ReplayVerdict::Replay(_) => Ok(MessageDecision::DuplicateInBatch),
            // This message is too large or too deep to have been stored, so it cannot equal the accepted message.
            ReplayVerdict::Incomparable(error) if error.reason() == Some(INVALID_ARGUMENT) => {
                count::mismatched(Operation::Message);
                Ok(MessageDecision::Mismatch)
            }
            ReplayVerdict::Mismatch(_) => Ok(MessageDecision::Mismatch),
            ReplayVerdict::Abandoned => Ok(MessageDecision::Abandoned),
            ReplayVerdict::Gone => Ok(MessageDecision::Gone),
            // The remaining cases are all errors, such as a failed comparison, so the `map` only converts the type.
            other => other.into_result().map(|_| MessageDecision::Duplicate),
        }
    };
    deliveries.iter().enumerate().map(decide).collect()
}
