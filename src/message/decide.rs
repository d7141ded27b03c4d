//! Which deliveries of a batch are new: one decision for each, as single calls in this order would make it.

use crate::error::{Error, Result};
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

/// What became of one delivery of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MessageDecision {
    /// The first delivery of its message: this transaction is to apply it.
    Accepted,
    /// It was accepted before.
    Duplicate,
    /// Its id came before in this batch.
    DuplicateInBatch,
    /// Its id was used for another message.
    Mismatch,
    /// Its id was abandoned.
    Abandoned,
    /// It was accepted before, and its record purged.
    Gone,
    /// Its id cannot be used, or its message is new and cannot be stored.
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

/// What was decided on many deliveries.
pub struct Decided {
    pub decisions: Vec<MessageDecision>,
    /// For each delivery the first one of its message.
    pub first: Vec<usize>,
    /// Why a message has failed, at the first delivery of it.
    pub failed: Vec<Option<Error>>,
}

/// Decides on each delivery, as calls of their own in this order would; but ids are taken in their own
/// order, so that two batches cannot wait for each other.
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
    let mut failed = batch::unusable(deliveries);
    let (first, mut open) = first_deliveries(deliveries, &failed);
    let mut records: Vec<Option<Record<'a>>> = allocator::collect(deliveries.iter().map(|_| None));
    let mut is_won = vec![false; deliveries.len()];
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
        // Before any wait: what may not write need not find out who holds an id.
        store.prevent_if_read_only();
        open.retain(|&n| {
            let what = format_args!("messages[{}]", n + 1);
            let message = deliveries[n].message;
            failed[n] = message.and_then(|m| arguments::accepted(contract, what, m).err());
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
            if deadline.is_bounded() && !store.wait_for_holder(identity, deadline)? {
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
            is_won[n] = won;
            records[n] = won.then(|| accepted(new.request, store.now()));
        }
        open.retain(|&n| records[n].is_none());
        if open.is_empty() {
            break;
        }
        if reserved.contains(&false) && !deadline.is_bounded() {
            // For whoever has it now. A bounded wait is counted where it is waited.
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
            return Err(Error::SerializationFailure);
        };
        if is_won[n] {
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
            // What cannot be stored was not stored: it is not the message that was accepted.
            ReplayVerdict::Incomparable(Error::Argument { .. }) => {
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

/// For each delivery the first one of its id, and these first ones in the order of their ids' bytes. What has
/// failed for its id is a message by itself, and none of these.
fn first_deliveries(
    deliveries: &[Delivery<'_>],
    failed: &[Option<Error>],
) -> (Vec<usize>, Vec<usize>) {
    let ids: Vec<&[u8]> = deliveries.iter().map(|one| one.id().bytes()).collect();
    let mut first: Vec<usize> = (0..deliveries.len()).collect();
    let mut order = first.clone();
    order.retain(|&n| failed[n].is_none());
    // Stable: of one id, the first comes first.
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

/// A record that this call has just made.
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
