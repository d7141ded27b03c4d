//! Validates the arguments of the message functions: the subscriber, the message IDs and the message arrays.

use crate::contract::Contract;
use crate::error::{Error, Result};
use crate::grant::Access;
use crate::identity::{self, Operation, RecordTable};
use crate::limits::MAX_NAME_BYTES;
use crate::once::arguments::{check_batch, check_elements};
use crate::once::permission::{self, contract_of};
use crate::pg::call::FunctionCall;
use crate::pg::memory::allocator;
use crate::record::IncomingRequest;
use crate::store::Store;
use crate::value::{Json, List, Text, Value};
use std::rc::Rc;

/// The store and contract for a subscriber's messages. The caller's grants have been checked.
pub struct Inbox<'a> {
    pub store: Store<'a>,
    pub contract: Rc<Contract>,
    pub subscriber: Text<'a>,
}

pub struct CheckedMessage<'a> {
    pub inbox: Inbox<'a>,
    pub message_id: Text<'a>,
}

/// One element of a batch: a message ID and its optional content.
#[derive(Clone, Copy, Debug)]
pub struct Delivery<'a> {
    /// The ID as the caller passed it. It has not been validated, and may be NULL, empty or too long.
    pub message_id: Option<Text<'a>>,
    pub message: Option<Json<'a>>,
}

impl<'a> Delivery<'a> {
    /// Returns the message ID, or the empty string if it is NULL. The empty string is never a valid ID.
    pub fn id(&self) -> Text<'a> {
        self.message_id.unwrap_or(constant_text!(""))
    }
}

/// The deliveries that one call passes for a subscriber, with the contract of `accept:v1`.
pub struct MessageBatch<'a> {
    pub contract: Rc<Contract>,
    pub subscriber: Text<'a>,
    pub deliveries: Vec<Delivery<'a>>,
}

/// Opens the store. Fails with 42501 unless the caller has `use` access to the subscriber, which is the scope.
fn open_store<'a>(call: &FunctionCall<'a>, subscriber: Text<'a>) -> Result<Store<'a>> {
    permission::open(call, Access::Use, || subscriber.bytes().to_vec())
}

/// Validates the subscriber and message ID, and opens the subscriber's inbox.
pub fn open_message<'a>(
    call: &FunctionCall<'a>,
    subscriber: Option<Text<'a>>,
    message_id: Option<Text<'a>>,
) -> Result<CheckedMessage<'a>> {
    call.set_error_context(
        subscriber.map_or(Value::Null, Value::Text),
        Value::Text(Operation::Message.name()),
        message_id.map_or(Value::Null, Value::Text),
    );
    let subscriber = identity::check_scope("subscriber", subscriber)?;
    let message_id = identity::check_name("message_id", message_id)?;
    let store = open_store(call, subscriber)?.for_table(RecordTable::Messages)?;
    let inbox = Inbox {
        contract: contract_of(call, &store, Operation::Message)?,
        store,
        subscriber,
    };
    Ok(CheckedMessage { inbox, message_id })
}

/// Validates the arguments of a batch function, and opens the store for the subscriber's messages.
pub fn open_batch<'a>(
    call: &FunctionCall<'a>,
    subscriber: Option<Text<'a>>,
    message_ids: Option<List<Text<'a>>>,
    messages: Option<List<Json<'a>>>,
) -> Result<(Store<'a>, MessageBatch<'a>)> {
    let subscriber = identity::check_scope("subscriber", subscriber)?;
    let deliveries = check_deliveries(message_ids, messages)?;
    let store = open_store(call, subscriber)?.for_batch()?;
    let batch = MessageBatch {
        contract: contract_of(call, &store, Operation::Message)?,
        subscriber,
        deliveries,
    };
    Ok((store, batch))
}

/// Pairs each ID with its message. `messages` is either absent, or as long as `message_ids`.
fn check_deliveries<'a>(
    message_ids: Option<List<Text<'a>>>,
    messages: Option<List<Json<'a>>>,
) -> Result<Vec<Delivery<'a>>> {
    let message_ids = check_batch("message_ids", message_ids)?;
    let count = message_ids.len();
    let messages = match messages {
        Some(messages) => check_elements("messages", messages)?,
        None => vec![None; count],
    };
    if messages.len() != count {
        return Err(Error::message_count(count, messages.len()));
    }
    let pairs = message_ids.into_iter().zip(messages);
    Ok(allocator::collect(pairs.map(|(message_id, message)| {
        Delivery {
            message_id,
            message,
        }
    })))
}

/// Wraps a delivered message as an [`IncomingRequest`]. If the contract stores a digest of the message, the subscriber
/// and message ID are hashed into it.
pub fn incoming_request<'a>(
    subscriber: Text<'a>,
    message_id: Text<'a>,
    message: Option<Json<'a>>,
    contract: &Rc<Contract>,
) -> IncomingRequest<'a> {
    IncomingRequest::Message {
        message,
        contract: Rc::clone(contract),
        identity: [
            subscriber.bytes(),
            Operation::Message.name().bytes(),
            message_id.bytes(),
        ],
    }
}

/// Returns, for each delivery, the error if its ID is NULL, empty or too long. The errors are returned instead of
/// raised, so that the rest of the batch is still processed.
pub fn find_invalid_ids(deliveries: &[Delivery<'_>]) -> Vec<Option<Error>> {
    let check_id = |(index, delivery): (usize, &Delivery<'_>)| {
        let id = delivery.message_id;
        // Return early for a valid ID, to avoid formatting the argument name.
        if id.is_some_and(|id| (1..=MAX_NAME_BYTES).contains(&id.bytes().len())) {
            return None;
        }
        identity::check_name(&format!("message_ids[{}]", index + 1), id).err()
    };
    allocator::collect(deliveries.iter().enumerate().map(check_id))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::MAX_BATCH;
    use crate::pg::numeric::tests::json_number;
    use crate::value::tests::text;

    fn list<T: Clone>(elements: &[Option<T>]) -> Option<List<T>> {
        Some(List {
            dimensions: i32::from(!elements.is_empty()),
            elements: elements.to_vec(),
        })
    }

    fn error_message(
        ids: Option<List<Text<'static>>>,
        messages: Option<List<Json<'static>>>,
    ) -> String {
        let error = check_deliveries(ids, messages).expect_err("bad input");
        error.report().message
    }

    #[test]
    fn batch_arrays_must_be_one_dimensional_and_equally_long() {
        let id = Some(text("a"));
        let message = Some(json_number(1));
        let good = check_deliveries(list(&[id, id]), list(&[message, None])).expect("a batch");
        assert_eq!(good.len(), 2);
        assert_eq!(good[1].message, None);
        assert!(check_deliveries(list(&vec![id; MAX_BATCH]), None).is_ok());
        assert!(check_deliveries(list(&[]), list(&[])).is_ok_and(|empty| empty.is_empty()));
        for (ids, messages) in [
            (None, None),
            (list(&[]), list(&[None])),
            (list(&vec![id; MAX_BATCH + 1]), None),
            (list(&[id]), list(&[])),
            (list(&[id]), list(&[None, None])),
        ] {
            assert!(check_deliveries(ids, messages).is_err());
        }
        let two_dimensional = List {
            dimensions: 2,
            elements: vec![id; 4],
        };
        let reported = error_message(Some(two_dimensional), None);
        assert_eq!(reported, "message_ids must have one dimension, not 2");
    }

    #[test]
    fn an_invalid_id_fails_only_its_own_delivery() {
        let (id, long) = (Some(text("a")), "x".repeat(256));
        let ids = [id, None, Some(text("")), Some(text(&long)), id];
        let batch = check_deliveries(list(&ids), None).expect("a batch");
        let reported = find_invalid_ids(&batch)
            .into_iter()
            .map(|error| error.map(|error| error.report().message));
        assert_eq!(
            reported.collect::<Vec<_>>(),
            [
                None,
                Some("message_ids[2] must not be null".to_owned()),
                Some("message_ids[3] must not be empty".to_owned()),
                Some("message_ids[4] is too long: 256 bytes, at most 255 are allowed".to_owned()),
                None
            ]
        );
    }
}
