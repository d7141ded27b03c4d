//! Builds the result of an effect, reduces it to the form that the contract stores, and compares it with a stored
//! result.

use crate::contract::Contract;
use crate::identity::Identity;
use crate::json::StorageMode;
use crate::once::arguments::CheckedRequest;
use crate::once::unfinished;
use crate::pg::jsonb;
use crate::record::{
    self, EffectOutput, Outcome, Record, RecordResult, RecordState, ReportedState,
};
use crate::value::Json;

/// Returns the form of a result that the contract stores: whole, redacted, as a digest or without the response.
pub fn stored<'a>(checked: &CheckedRequest<'a>, whole: RecordResult<'a>) -> RecordResult<'a> {
    stored_by(&checked.contract, checked, whole)
}

/// Whether the record stores the result `whole`, even if the contract's `keep_response` has changed since the record
/// was written. A redacted response matches only under the current redaction settings, because the record does not
/// store which JSON paths were redacted.
pub fn stores_result<'a>(
    checked: &CheckedRequest<'a>,
    record: &Record<'a>,
    whole: RecordResult<'a>,
) -> bool {
    let current_mode = checked.contract.keep_response;
    let is_kept_by = |keep_response| {
        let contract = Contract {
            keep_response,
            ..Contract::clone(&checked.contract)
        };
        is_finished_as(record, &stored_by(&contract, checked, whole))
    };
    // `StorageMode::Nothing` is tried only if it is the contract's current mode. Otherwise a record that was reconciled
    // without a response would match any response.
    [current_mode, StorageMode::Whole, StorageMode::Digest]
        .into_iter()
        .any(is_kept_by)
}

fn stored_by<'a>(
    contract: &Contract,
    checked: &CheckedRequest<'a>,
    whole: RecordResult<'a>,
) -> RecordResult<'a> {
    let (memory, output) = (checked.memory, whole.output);
    let response = |response| record::stored_response(memory, contract, &checked.parts(), response);
    let refusal = |refusal| record::stored_refusal(memory, contract, refusal);
    RecordResult {
        output: EffectOutput {
            response: output.response.and_then(response),
            refusal: output.refusal.map(refusal),
            ..output
        },
        ..whole
    }
}

/// Whether the record has the same state, response, HTTP status and refusal as `result`. Timestamps are ignored.
pub fn is_finished_as(record: &Record<'_>, result: &RecordResult<'_>) -> bool {
    let (a, b) = (record.output, result.output);
    let same_response = match (a.response, b.response) {
        (Some(a), Some(b)) => jsonb::equal(a, b),
        (a, b) => a == b,
    };
    record.state == result.state
        && same_response
        && a.http_status == b.http_status
        && a.refusal == b.refusal
}

/// Builds the outcome of the call that ran the effect and produced `result`, with `replayed` set to false.
pub fn performed<'a>(result: RecordResult<'a>, created_at: Option<i64>) -> Outcome<'a> {
    Outcome {
        state: ReportedState::Stored(result.state),
        replayed: false,
        output: result.output,
        created_at,
        completed_at: result.completed_at,
    }
}

/// Returns the outcome that a lookup reports for a record. A pending record is reported by the state of its lease at
/// `now`, unless this transaction has reserved the key or is running its effect.
pub fn found<'a>(identity: Identity<'a>, record: &Record<'a>, now: i64) -> Outcome<'a> {
    if unfinished::has_any() && unfinished::held_as(&identity.to_owned()).is_some() {
        Outcome::from_record(record)
    } else {
        Outcome::at(record, now)
    }
}

/// Builds the result of a request that finishes at `now` in `state`, with this response and HTTP status.
pub fn finished<'a>(
    state: RecordState,
    response: Json<'a>,
    http_status: i32,
    now: i64,
) -> RecordResult<'a> {
    RecordResult {
        state,
        output: EffectOutput {
            response: Some(response),
            http_status: Some(http_status),
            refusal: None,
        },
        completed_at: Some(now),
    }
}
