//! `consume_batch`: runs the caller's function on the new messages of a batch, either once per message or once for all.

use crate::error::{Error, Result};
use crate::identity;
use crate::message::apply::{MessageOutcome, OnError, apply};
use crate::message::batch::{self, Delivery};
use crate::once::arguments;
use crate::pg::call::FunctionCall;
use crate::pg::memory::allocator;
use crate::value::{Json, List, Text, Value};
use pgrx::pg_sys::{Datum, Oid};

sql_functions! {
    idempotency_consume_batch_0_1(Text, Texts, Jsons, Procedure, Text, Interval) = consume_batch;
}

/// Runs the function `effect` for the new messages of a batch, and returns one row per delivery with its outcome.
fn consume_batch<'a>(
    call: &FunctionCall<'a>,
    subscriber: Option<Text<'a>>,
    message_ids: Option<List<Text<'a>>>,
    messages: Option<List<Json<'a>>>,
    effect: Option<Oid>,
    on_error: Option<Text<'a>>,
    wait_timeout: Option<i128>,
) -> Result<Datum> {
    let effect = identity::require("effect", effect)?;
    let on_error = parse_on_error(on_error)?;
    let (store, batch) = batch::open_batch(call, subscriber, message_ids, messages)?;
    let deadline = arguments::deadline_for(&batch.contract, wait_timeout)?;
    let outcomes = apply(&store, &batch, deadline, effect, on_error)?;
    let rows = (1..)
        .zip(&batch.deliveries)
        .zip(&outcomes)
        .map(|((ordinality, delivery), outcome)| result_row(ordinality, delivery, outcome));
    let rows = allocator::collect(rows);
    Ok(call.rows(rows.iter().map(<[Value<'a>; 6]>::as_slice)))
}

fn result_row<'a>(
    ordinality: i64,
    delivery: &Delivery<'a>,
    outcome: &MessageOutcome<'a>,
) -> [Value<'a>; 6] {
    let response = match *outcome {
        MessageOutcome::Applied(Some(response)) => Value::Json(response),
        _ => Value::Null,
    };
    let (sqlstate, error) = match *outcome {
        MessageOutcome::Failed { sqlstate, message } => {
            (Value::Text(sqlstate), Value::Text(message))
        }
        _ => (Value::Null, Value::Null),
    };
    [
        Value::Bigint(ordinality),
        delivery.message_id.map_or(Value::Null, Value::Text),
        Value::Text(outcome.name()),
        response,
        sqlstate,
        error,
    ]
}

fn parse_on_error(text: Option<Text<'_>>) -> Result<OnError> {
    match identity::require("on_error", text)?.bytes() {
        b"continue" => Ok(OnError::Continue),
        b"stop" => Ok(OnError::Stop),
        _ => Err(Error::InvalidFailureMode),
    }
}
