//! Decides which deliveries of a batch are new, and inserts their records.

use crate::error::{Error, Result, INVALID_ARGUMENT};
use crate::identity::{Identity, Operation};
use crate::message::batch::{self, incoming, Delivery, MessageBatch};
use crate::once::replay::{wait_until_durable, Durability};
use crate::once::{arguments, count, ROUNDS};
use crate::pg::memory::allocator;
use crate::record::{
    self, EffectOutput, Record, RecordState, ReplayVerdict, StoredComparison, StoredRequest,
};
use crate::store::{Deadline, NewMessage, NewMessages, Store};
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
pub struct Decided {
    pub decisions: Vec<MessageDecision>,
    /// For each delivery, the index of the first delivery with the same message ID.
    pub first: Vec<usize>,
    /// The validation error of each failed message, stored at the index of its first delivery.
    pub failed: Vec<Option<Error>>,
}

/// Classifies the deliveries as if `accept_message` were called for each in batch order, and inserts records for the
/// new messages. The inserts are sorted by ID, so that two batches cannot deadlock. Fails with 55P03 if `deadline`
/// passes while waiting, and with 40001 after [`ROUNDS`] rounds in which every insert conflicted.
pub fn decide_many<'a>(
    store: &Store<'a>,
    batch: &MessageBatch<'a>,
    deadline: Deadline,
) -> Result<Decided> {
    let MessageBatch {
        contract,
        subscriber,
        deliveries,
    } = batch;
    let subscriber = *subscriber;
    let incoming =
        |delivery: &Delivery<'a>| incoming(subscriber, delivery.id(), delivery.message, contract);
    let mut failed = batch::find_invalid_ids(deliveries);
    let (first, mut open) = first_deliveries(deliveries, &failed);
    let mut records: Vec<Option<Record<'a>>> = allocator::collect(deliveries.iter().map(|_| None));
    let mut is_inserted = vec![false; deliveries.len()];
    let mut lost = 0;
    while lost < ROUNDS && !open.is_empty() {
        let ids: Vec<Text<'a>> = open.iter().map(|&n| deliveries[n].id()).collect();
        for (&n, found) in open.iter().zip(store.find_many(subscriber, &ids)?) {
            records[n] = found;
        }
        open.retain(|&n| records[n].is_none());
        if open.is_empty() {
            break;
        }
        // A read-only transaction cannot insert, so fail now instead of first waiting for another transaction.
        store.prevent_if_read_only();
        open.retain(|&n| {
            let what = format_args!("messages[{}]", n + 1);
            let message = deliveries[n].message;
            failed[n] = message.and_then(|m| arguments::check_size(contract, what, m).err());
            failed[n].is_none()
        });
        if open.is_empty() {
            break;
        }
        let mut new = allocator::with_capacity(open.len());
        for &n in &open {
            let message_id = deliveries[n].id();
            let identity = Identity::Accepted {
                subscriber,
                message_id,
            };
            if deadline.is_finite() && !store.wait_for_holder(identity, deadline)? {
                return Err(Error::InProgress);
            }
            let request = incoming(&deliveries[n]).stored(store.memory(), Some(contract));
            new.push(NewMessage {
                message_id,
                request,
            });
        }
        let reserved = store.reserve_many(&NewMessages {
            subscriber,
            messages: &new,
            deadline,
        })?;
        for ((&n, new), &won) in open.iter().zip(&new).zip(&reserved) {
            is_inserted[n] = won;
            records[n] = won.then(|| accepted(new.request, store.now()));
        }
        open.retain(|&n| records[n].is_none());
        if open.is_empty() {
            break;
        }
        if reserved.contains(&false) && !deadline.is_finite() {
            // Count a wait in the metrics: an insert that conflicted is assumed to have waited for the other
            // transaction. If there is a timeout, the store has already counted the wait.
            count::waited(Operation::Accept);
        }
        if reserved.contains(&false) && !reserved.contains(&true) {
            lost += 1;
        }
    }
    wait_until_durable(store, Operation::Accept, deadline, Durability::Session)?;
    let now = store.now();
    let stored = allocator::collect(
        records
            .iter()
            .map(|record| Some(StoredComparison::of(&record.as_ref()?.request))),
    );
    let decide = |(n, delivery): (usize, &Delivery<'a>)| {
        if failed[first[n]].is_some() {
            return Ok(MessageDecision::Failed);
        }
        let (Some(record), Some(stored)) = (&records[first[n]], &stored[first[n]]) else {
            return Err(Error::Serialization);
        };
        if is_inserted[n] {
            return Ok(MessageDecision::Accepted);
        }
        let identity = Identity::Accepted {
            subscriber,
            message_id: delivery.id(),
        };
        let verdict = record::replay_one_of_many(record, stored, &incoming(delivery), now);
        count::verdict(identity, record, &verdict, now);
        match verdict {
            ReplayVerdict::Replay(_) if first[n] == n => Ok(MessageDecision::Duplicate),
            ReplayVerdict::Replay(_) => Ok(MessageDecision::DuplicateInBatch),
            // This message is too large or too deep to have been stored, so it cannot equal the accepted message.
            ReplayVerdict::Incomparable(error) if error.reason() == Some(INVALID_ARGUMENT) => {
                count::mismatched(Operation::Accept);
                Ok(MessageDecision::Mismatch)
            }
            ReplayVerdict::Mismatch(_) => Ok(MessageDecision::Mismatch),
            ReplayVerdict::Abandoned => Ok(MessageDecision::Abandoned),
            ReplayVerdict::Gone => Ok(MessageDecision::Gone),
            other => other.settle().map(|_| MessageDecision::Duplicate),
        }
    };
    let decisions: Result<Vec<MessageDecision>> =
        deliveries.iter().enumerate().map(decide).collect();
    Ok(Decided {
        decisions: decisions?,
        first,
        failed,
    })
}

/// Returns two lists. The first gives, for each delivery, the index of the first delivery with the same ID. The second
/// holds the indexes of those first deliveries, sorted bytewise by ID. A delivery with an invalid ID points to itself
/// in the first list and is left out of the second.
fn first_deliveries(
    deliveries: &[Delivery<'_>],
    failed: &[Option<Error>],
) -> (Vec<usize>, Vec<usize>) {
    let ids: Vec<&[u8]> = deliveries.iter().map(|one| one.id().bytes()).collect();
    let mut first: Vec<usize> = (0..deliveries.len()).collect();
    let mut order = first.clone();
    order.retain(|&n| failed[n].is_none());
    // The sort is stable, so deliveries with the same ID stay in batch order.
    order.sort_by_key(|&n| ids[n]);
    let mut firsts: Vec<usize> = allocator::with_capacity(order.len());
    for n in order {
        match firsts.last() {
            Some(&before) if ids[before] == ids[n] => first[n] = before,
            _ => firsts.push(n),
        }
    }
    (first, firsts)
}

/// Builds the in-memory record of a message that this call has just inserted.
fn accepted(request: StoredRequest<'_>, now: i64) -> Record<'_> {
    Record {
        state: RecordState::Completed,
        request,
        output: EffectOutput::default(),
        attempt: None,
        created_at: now,
        completed_at: Some(now),
    }
}
