//! Builds an effect's result, reduces it to the form that the contract stores, and compares it with a stored result.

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
pub fn to_stored<'a>(checked: &CheckedRequest<'a>, result: RecordResult<'a>) -> RecordResult<'a> {
    to_stored_under(&checked.contract, checked, result)
}

/// Whether the record stores `result`. The contract's `keep_response` may have changed since the record was written, so
/// several storage modes are tried. A redacted response matches only under the current redaction settings, because the
/// record does not store which JSON paths were redacted.
pub fn stores_result<'a>(
    checked: &CheckedRequest<'a>,
    record: &Record<'a>,
    result: RecordResult<'a>,
) -> bool {
    let current_mode = checked.contract.keep_response;
    let matches_in_mode = |keep_response| {
        let contract = Contract {
            keep_response,
            ..Contract::clone(&checked.contract)
        };
        is_finished_as(record, &to_stored_under(&contract, checked, result))
    };
    // `StorageMode::Nothing` is tried only if it is the contract's current mode. Otherwise a record that was reconciled
    // without a response would match any response.
    [current_mode, StorageMode::Whole, StorageMode::Digest]
        .into_iter()
        .any(matches_in_mode)
}

/// Like [`to_stored`], but applies the storage settings of `contract` instead of the call's contract.
fn to_stored_under<'a>(
    contract: &Contract,
    checked: &CheckedRequest<'a>,
    result: RecordResult<'a>,
) -> RecordResult<'a> {
    let (memory, output) = (checked.memory, result.output);
    let store_response =
        |response| record::stored_response(memory, contract, &checked.parts(), response);
    let store_refusal = |refusal| record::stored_refusal(memory, contract, refusal);
    RecordResult {
        output: EffectOutput {
            response: output.response.and_then(store_response),
            refusal: output.refusal.map(store_refusal),
            ..output
        },
        ..result
    }
}

/// Whether the record has the same state, response, HTTP status and refusal as `result`. Timestamps are ignored.
pub fn is_finished_as(record: &Record<'_>, result: &RecordResult<'_>) -> bool {
    let (stored, given) = (record.output, result.output);
    let same_response = match (stored.response, given.response) {
        (Some(a), Some(b)) => jsonb::equal(a, b),
        (a, b) => a == b,
    };
    record.state == result.state
        && same_response
        && stored.http_status == given.http_status
        && stored.refusal == given.refusal
}

/// Builds the outcome of the call that ran the effect and produced `result`, with `replayed` set to false.
pub fn performed_outcome<'a>(result: RecordResult<'a>, created_at: Option<i64>) -> Outcome<'a> {
    Outcome {
        state: ReportedState::Stored(result.state),
        replayed: false,
        output: result.output,
        created_at,
        completed_at: result.completed_at,
    }
}

/// Returns the outcome that a lookup reports. A pending record is reported as `acquired` if this transaction has
/// reserved the key or is running its effect, and otherwise by the state of its attempt's lease at `now`.
pub fn lookup_outcome<'a>(identity: Identity<'a>, record: &Record<'a>, now: i64) -> Outcome<'a> {
    if unfinished::held_as(identity).is_some() {
        Outcome::from_record(record)
    } else {
        Outcome::from_record_at(record, now)
    }
}

pub fn finished_result<'a>(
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
