//! `consume_batch`: runs the caller's function on the new messages of a batch, either once per message or once for all.

use crate::error::{Error, Result};
use crate::identity;
use crate::message::apply::{apply, BatchEffect, MessageOutcome, OnError};
use crate::message::batch::{self, Delivery};
use crate::once::arguments;
use crate::pg::arrays;
use crate::pg::call::FunctionCall;
use crate::pg::effects::{EffectFunction, EffectSignature, UnsuitableEffect};
use crate::pg::memory::allocator;
use crate::value::{Json, List, Text, Value};
use pgrx::pg_sys::{Datum, Oid};

sql_functions! {
    idempotency_consume_batch_0_1(Text, Texts, Jsons, Procedure, Text, Interval) = consume_batch;
}

fn consume_batch<'a>(
    call: &FunctionCall<'a>,
    subscriber: Option<Text<'a>>,
    message_ids: Option<List<Text<'a>>>,
    messages: Option<List<Json<'a>>>,
    effect: Option<Oid>,
    on_error: Option<Text<'a>>,
    wait_timeout: Option<i128>,
) -> Result<Datum> {
    let function = identity::require("effect", effect)?;
    let on_error = parse_on_error(on_error)?;
    let (store, batch) = batch::open_batch(call, subscriber, message_ids, messages)?;
    let deadline = arguments::deadline_for(&batch.contract, wait_timeout)?;
    let effect = || effect_of(call, function);
    let outcomes = apply(&store, &batch, deadline, effect, on_error)?;
    let rows = (1..)
        .zip(&batch.deliveries)
        .zip(&outcomes)
        .map(|((ordinality, delivery), outcome)| row(ordinality, delivery, outcome));
    let rows = allocator::collect(rows);
    Ok(call.rows(rows.iter().map(<[Value<'a>; 6]>::as_slice)))
}

fn row<'a>(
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

/// Resolves `function` as a per-message or set-based effect. EXECUTE privilege is checked here, so that a missing
/// privilege fails the whole call instead of each message. Dropping the function during the batch also fails the call.
fn effect_of<'e, 'a: 'e>(call: &'e FunctionCall<'a>, function: Oid) -> Result<BatchEffect<'e, 'a>> {
    let memory = call.memory();
    let of = move |shape| {
        EffectFunction::of(function, shape).map_err(|unsuitable| match unsuitable {
            UnsuitableEffect::Missing => Error::NoEffect,
            UnsuitableEffect::WrongSignature => Error::UnsuitableBatchEffect,
        })
    };
    if let Ok(function) = EffectFunction::of(function, EffectSignature::One) {
        function.require_execute();
        return Ok(BatchEffect::Each(Box::new(move || {
            let prepared = of(EffectSignature::One)?.prepare(memory);
            Ok(Box::new(move |message| prepared.run(message)))
        })));
    }
    of(EffectSignature::Set)?.require_execute();
    Ok(BatchEffect::Set(Box::new(move || {
        let prepared = of(EffectSignature::Set)?.prepare(memory);
        Ok(Box::new(move |deliveries| {
            let ids: Vec<Text<'a>> = deliveries.iter().map(Delivery::id).collect();
            let messages = deliveries
                .iter()
                .map(|one| one.message.or(Some(Json::null())));
            let messages = arrays::jsons(memory, messages);
            prepared.perform(arrays::texts(memory, &ids), messages);
        }))
    })))
}

fn parse_on_error(text: Option<Text<'_>>) -> Result<OnError> {
    match identity::require("on_error", text)?.bytes() {
        b"continue" => Ok(OnError::Continue),
        b"stop" => Ok(OnError::Stop),
        _ => Err(Error::InvalidFailureMode),
    }
}
