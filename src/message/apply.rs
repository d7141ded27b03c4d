//! Runs the effect of `consume_batch` in subtransactions, so that one failing message does not abort the whole batch. A
//! delivery is one element of the batch. A set-based effect takes arrays of messages, instead of one message per call.

use crate::error::{Error, Result};
use crate::identity::{Identity, Operation};
use crate::message::batch::{Delivery, MessageBatch};
use crate::message::decide::{DecidedBatch, MessageDecision, decide_many};
use crate::message::failure::{FailureSearch, is_internal_error, is_server_error};
use crate::once::count;
use crate::once::unfinished::{self, ReservationKind};
use crate::pg::effects::{EffectFunction, EffectSignature, UnsuitableEffect};
use crate::pg::errors::RaisedError;
use crate::pg::memory::{self, Memory, allocator};
use crate::pg::{arrays, subtransaction, transaction};
use crate::record::RecordState;
use crate::store::{Deadline, Store};
use crate::value::{Json, Text};
use core::cell::Cell;
use pgrx::pg_sys::Oid;
use std::collections::HashMap;

/// The `on_error` argument of `consume_batch`: whether the messages that follow a failed one are still applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnError {
    Continue,
    Stop,
}

/// The result of `consume_batch` for one delivery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MessageOutcome<'a> {
    /// The effect succeeded and returned this response. `None` for a set-based effect, which returns void.
    Applied(Option<Json<'a>>),
    /// The message was invalid, or its effect raised an error and was rolled back.
    Failed {
        sqlstate: Text<'a>,
        message: Text<'a>,
    },
    /// The message was skipped because an earlier one failed and `on_error` is `stop`.
    NotReached,
    /// The effect was not run, for example because the message is a duplicate.
    Decided(MessageDecision),
}

impl MessageOutcome<'_> {
    pub fn name(&self) -> Text<'static> {
        match self {
            MessageOutcome::Applied(_) => constant_text!("applied"),
            MessageOutcome::Failed { .. } => constant_text!("failed"),
            MessageOutcome::NotReached => constant_text!("not_reached"),
            MessageOutcome::Decided(decision) => decision.name(),
        }
    }
}

/// Runs the function `effect` for the new messages of a batch, and returns one outcome per delivery. `decide_many`
/// first inserts a record for every new message, so the records of those that were not applied are deleted afterward.
pub fn apply<'a>(
    store: &Store<'a>,
    batch: &MessageBatch<'a>,
    deadline: Deadline,
    effect: Oid,
    on_error: OnError,
) -> Result<Vec<MessageOutcome<'a>>> {
    let (subscriber, deliveries) = (batch.subscriber, &batch.deliveries);
    let DecidedBatch {
        decisions,
        first_indexes,
        errors,
    } = decide_many(store, batch, deadline)?;
    let mut outcomes: Vec<MessageOutcome<'a>> =
        allocator::collect(decisions.into_iter().map(MessageOutcome::Decided));
    if on_error == OnError::Stop {
        // Skip the new messages that follow the first invalid delivery.
        let is_invalid = |outcome: &MessageOutcome<'_>| {
            *outcome == MessageOutcome::Decided(MessageDecision::Failed)
        };
        let first_invalid = outcomes.iter().position(is_invalid);
        let first_invalid = first_invalid.unwrap_or(outcomes.len());
        for outcome in &mut outcomes[first_invalid..] {
            if *outcome == MessageOutcome::Decided(MessageDecision::Accepted) {
                *outcome = MessageOutcome::NotReached;
            }
        }
    }
    let is_new = |&i: &usize| outcomes[i] == MessageOutcome::Decided(MessageDecision::Accepted);
    let indexes: Vec<usize> = (0..outcomes.len()).filter(is_new).collect();
    if !indexes.is_empty() {
        let new_messages = allocator::collect(indexes.iter().map(|&i| deliveries[i]));
        run_effect(
            store,
            subscriber,
            indexes,
            new_messages,
            effect,
            on_error,
            &mut outcomes,
        )?;
    }
    delete_unapplied(store, subscriber, deliveries, &mut outcomes)?;
    report_invalid(store, errors, &first_indexes, on_error, &mut outcomes);
    Ok(outcomes)
}

/// Replaces `Decided(Failed)`, the placeholder for an invalid delivery, with `Failed` and its error, or with
/// `NotReached` if `on_error` is `stop` and an earlier delivery has failed. `errors` has an error only for the first
/// delivery of a message, so later deliveries copy the outcome at their index in `first_indexes`.
fn report_invalid<'a>(
    store: &Store<'a>,
    errors: Vec<Option<Error>>,
    first_indexes: &[usize],
    on_error: OnError,
    outcomes: &mut [MessageOutcome<'a>],
) {
    let text = |text: &str| store.memory().text(text.as_bytes());
    let mut has_stopped = false;
    for (i, error) in errors.into_iter().enumerate() {
        if let Some(report) = error.map(Error::report) {
            outcomes[i] = if has_stopped {
                MessageOutcome::NotReached
            } else {
                MessageOutcome::Failed {
                    sqlstate: text(report.sqlstate),
                    message: text(&report.message),
                }
            };
        }
        if outcomes[i] == MessageOutcome::Decided(MessageDecision::Failed) {
            outcomes[i] = outcomes[first_indexes[i]];
        }
        has_stopped |=
            on_error == OnError::Stop && matches!(outcomes[i], MessageOutcome::Failed { .. });
    }
}

/// Runs the effect for `new_messages`, whose indexes in the batch are `indexes`, and fills in their `outcomes`. After
/// an error, runs smaller ranges of messages until the failing one is isolated.
fn run_effect<'a>(
    store: &Store<'a>,
    subscriber: Text<'a>,
    indexes: Vec<usize>,
    new_messages: Vec<Delivery<'a>>,
    effect: Oid,
    on_error: OnError,
    outcomes: &mut [MessageOutcome<'a>],
) -> Result<()> {
    let mut search = FailureSearch::new(new_messages.len());
    let mut retried_range = None;
    while let Some(range) = search.next_range() {
        let start = range.start;
        let messages = &new_messages[range.clone()];
        let result =
            memory::temporary(|scratch| run_range(store, scratch, subscriber, messages, effect))?;
        match result {
            RangeResult::Applied(responses) => {
                // A set-based effect returns no responses, so pad the list with `None`.
                let padding = core::iter::repeat(None);
                let responses = responses.into_iter().map(Some).chain(padding);
                for (&i, response) in indexes[range].iter().zip(responses) {
                    count::performed(Operation::Message, RecordState::Completed);
                    outcomes[i] = MessageOutcome::Applied(response);
                }
                search.record_success();
            }
            // An internal error may be a race in the server, so the same range runs once more.
            RangeResult::Failed {
                outcome: MessageOutcome::Failed { sqlstate, .. },
                ..
            } if is_internal_error(sqlstate.bytes()) && retried_range != Some(range.clone()) => {
                retried_range = Some(range);
            }
            RangeResult::Failed { offset, outcome } => {
                if let Some(failing) = search.record_failure(offset.map(|offset| start + offset)) {
                    outcomes[indexes[failing]] = outcome;
                    if on_error == OnError::Stop {
                        for &i in &indexes[failing + 1..] {
                            outcomes[i] = MessageOutcome::NotReached;
                        }
                        break;
                    }
                }
            }
        }
    }
    Ok(())
}

/// Deletes the records of the messages that were not applied, so that a redelivery is treated as new, and updates
/// the `outcomes` of their duplicates.
///
/// If the batch has further deliveries with the ID of an unapplied message, they get the same outcome as that message,
/// even if their content differs, because no record remains to conflict with. Reporting a mismatch would be unsafe: a
/// consumer that discards mismatches by ID would also discard the unapplied message.
fn delete_unapplied<'a>(
    store: &Store<'a>,
    subscriber: Text<'a>,
    deliveries: &[Delivery<'a>],
    outcomes: &mut [MessageOutcome<'a>],
) -> Result<()> {
    let mut unapplied = HashMap::new();
    for (delivery, &outcome) in deliveries.iter().zip(outcomes.iter()) {
        if let MessageOutcome::Failed { .. } | MessageOutcome::NotReached = outcome {
            allocator::reserve(|| unapplied.try_reserve(1));
            unapplied.insert(delivery.id().bytes(), outcome);
        }
    }
    if unapplied.is_empty() {
        return Ok(());
    }
    let mut ids = allocator::with_capacity(unapplied.len());
    for (delivery, outcome) in deliveries.iter().zip(outcomes) {
        let Some(&first_outcome) = unapplied.get(delivery.id().bytes()) else {
            continue;
        };
        match outcome {
            MessageOutcome::Decided(
                MessageDecision::DuplicateInBatch | MessageDecision::Mismatch,
            ) => *outcome = first_outcome,
            MessageOutcome::Failed { .. } | MessageOutcome::NotReached => ids.push(delivery.id()),
            _ => {}
        }
    }
    store.delete_many(subscriber, &ids)
}

/// The result of running the effect on a range of messages. `offset` is the failing message's index within the range;
/// it is `None` for a set-based effect.
enum RangeResult<'a> {
    Applied(Vec<Json<'a>>),
    Failed {
        offset: Option<usize>,
        outcome: MessageOutcome<'a>,
    },
}

/// Runs the effect on `messages` in one subtransaction. An error rolls all of them back and is returned as `Failed`,
/// unless it is a server error, such as a deadlock, which is rethrown.
///
/// The effect's arguments, its state and its error are allocated in `scratch`, which the caller frees after each range.
/// The abort of the subtransaction still uses that state, so it cannot be freed any earlier.
fn run_range<'a>(
    store: &Store<'a>,
    scratch: Memory<'_>,
    subscriber: Text<'a>,
    messages: &[Delivery<'a>],
    effect: Oid,
) -> Result<RangeResult<'a>> {
    let running_index = Cell::new(None);
    // Prepare the effect outside the subtransaction. If its function was dropped or the caller lacks EXECUTE privilege,
    // the whole call must fail, not one message.
    let (function, signature) = lookup_effect(effect)?;
    let effect = function.prepare(scratch);
    let content = |delivery: &Delivery<'a>| delivery.message.unwrap_or(Json::null());
    let perform = || match signature {
        EffectSignature::Batch => {
            let ids = allocator::collect(messages.iter().map(Delivery::id));
            let contents = arrays::jsons(scratch, messages.iter().map(content).map(Some));
            effect.perform(arrays::texts(scratch, &ids), contents);
            vec![]
        }
        EffectSignature::Single => {
            let responses = messages.iter().enumerate().map(|(i, delivery)| {
                running_index.set(Some(i));
                // Track the message while its effect runs, so that `current_request` returns it.
                let identity = Identity::message(subscriber, delivery.id()).to_owned();
                let subtransaction = transaction::subtransaction_id();
                unfinished::open(identity, ReservationKind::Running, subtransaction);
                let response = effect.run(store.memory(), content(delivery));
                unfinished::close_running();
                response
            });
            allocator::collect(responses)
        }
    };
    subtransaction::run(
        || Ok(RangeResult::Applied(perform())),
        |raised| {
            let sqlstate = raised.sqlstate();
            if is_server_error(&sqlstate) {
                raised.rethrow()
            }
            Ok(RangeResult::Failed {
                offset: running_index.get(),
                outcome: failed_outcome(store, &sqlstate, &raised),
            })
        },
    )
}

/// Looks up `function` as a per-message effect, or else as a set-based effect.
fn lookup_effect(function: Oid) -> Result<(EffectFunction, EffectSignature)> {
    let lookup_as =
        |signature| EffectFunction::lookup(function, signature).map(|found| (found, signature));
    lookup_as(EffectSignature::Single)
        .or_else(|_| lookup_as(EffectSignature::Batch))
        .map_err(|unsuitable| match unsuitable {
            UnsuitableEffect::Missing => Error::NoEffect,
            UnsuitableEffect::WrongSignature => Error::UnsuitableBatchEffect,
        })
}

fn failed_outcome<'a>(
    store: &Store<'a>,
    sqlstate: &str,
    raised: &RaisedError,
) -> MessageOutcome<'a> {
    let text = |text: &str| store.memory().text(text.as_bytes());
    MessageOutcome::Failed {
        sqlstate: text(sqlstate),
        message: text(&raised.message().unwrap_or_default()),
    }
}
