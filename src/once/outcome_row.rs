//! Builds the `idempotency_outcome` row that the request functions return.

use crate::contract::Contract;
use crate::pg::call::FunctionCall;
use crate::record::Outcome;
use crate::value::{Text, Value};
use pgrx::pg_sys::Datum;

/// Returns an outcome as an `idempotency_outcome` datum. The contract's retention determines `expires_at`.
pub fn to_datum<'a>(call: &FunctionCall<'a>, outcome: &Outcome<'a>, contract: &Contract) -> Datum {
    call.row(&columns(outcome, contract))
}

pub fn columns<'a>(outcome: &Outcome<'a>, contract: &Contract) -> [Value<'a>; 11] {
    let output = outcome.output;
    let refusal = output.refusal;
    let text = |text: Option<Text<'a>>| text.map_or(Value::Null, Value::Text);
    let time = |time: Option<i64>| time.map_or(Value::Null, Value::Timestamp);
    [
        Value::Text(outcome.state.name()),
        Value::Bool(outcome.replayed),
        output.response.map_or(Value::Null, Value::Json),
        output.http_status.map_or(Value::Null, Value::Int),
        text(refusal.map(|refusal| refusal.sqlstate)),
        text(refusal.and_then(|refusal| refusal.message)),
        text(refusal.and_then(|refusal| refusal.detail)),
        text(refusal.and_then(|refusal| refusal.hint)),
        time(outcome.created_at),
        time(outcome.completed_at),
        time(outcome.expires_at(contract.retention)),
    ]
}
