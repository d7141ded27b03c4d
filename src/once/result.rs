//! The result of an effect: what a record stores of it, and whether a record ended with it.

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

/// The part of a result that its contract stores.
pub fn stored<'a>(checked: &CheckedRequest<'a>, whole: RecordResult<'a>) -> RecordResult<'a> {
    stored_by(&checked.contract, checked, whole)
}

/// Whether a record ended with this result, in whatever form the contract of that time stored it. Of
/// paths that were redacted then, only those of today are known.
pub fn has_ended_as<'a>(
    checked: &CheckedRequest<'a>,
    record: &Record<'a>,
    whole: RecordResult<'a>,
) -> bool {
    let today = checked.contract.keep_response;
    let is_kept_by = |keep_response| {
        let contract = Contract {
            keep_response,
            ..Contract::clone(&checked.contract)
        };
        is_finished_as(record, &stored_by(&contract, checked, whole))
    };
    // Not by a contract that stores nothing, unless that is today's: who has settled it without a reply has
    // not had this one.
    [today, StorageMode::Whole, StorageMode::Digest]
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

/// Whether a record ended in this way, whenever that was.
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

/// A result as it is told to whoever has just made it.
pub fn performed<'a>(result: RecordResult<'a>, created_at: Option<i64>) -> Outcome<'a> {
    Outcome {
        state: ReportedState::Of(result.state),
        replayed: false,
        output: result.output,
        created_at,
        completed_at: result.completed_at,
    }
}

/// A record as a look-up reports it, which may be this transaction's own.
pub fn found<'a>(identity: Identity<'a>, record: &Record<'a>, now: i64) -> Outcome<'a> {
    if unfinished::is_busy() && unfinished::is_open(&identity.to_owned()).is_some() {
        Outcome::of(record)
    } else {
        Outcome::at(record, now)
    }
}

/// A reply that ends a request.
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
