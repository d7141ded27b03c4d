//! The result of the attempt functions. The current worker sees all attempt columns; other callers see only the state
//! and lease.

use crate::contract::Contract;
use crate::error::Result;
use crate::identity::Identity;
use crate::once::arguments::CheckedRequest;
use crate::once::outcome_row;
use crate::pg::call::FunctionCall;
use crate::record::{
    AttemptDetails, AttemptRecord, EffectOutput, Lease, Outcome, RELEASED_LEASE, RecordState,
    ReportedState, StoredRequest,
};
use crate::value::{Json, Text, Value};
use pgrx::pg_sys::Datum;

/// Returns a row of type `idempotency_attempt`.
pub(super) fn to_datum<'a>(
    call: &FunctionCall<'a>,
    checked: &CheckedRequest<'a>,
    report: &AttemptReport<'a>,
) -> Result<Datum> {
    let identity = checked.identity()?;
    Ok(call.row(&columns(call, identity, report, &checked.contract)))
}

/// Returns the column values of an `idempotency_attempt` row. A released attempt's `lease_until` is shown as NULL.
pub(super) fn columns<'a>(
    call: &FunctionCall<'a>,
    identity: Identity<'a>,
    report: &AttemptReport<'a>,
    contract: &Contract,
) -> Vec<Value<'a>> {
    let memory = call.memory();
    let details = &report.details;
    let text = |text: Option<Text<'a>>| text.map_or(Value::Null, Value::Text);
    let json = |json: Option<Json<'a>>| json.map_or(Value::Null, Value::Json);
    let interval = |time| Value::Interval(memory.interval(time));
    let mut columns = Vec::with_capacity(22); // 3 key columns, 11 outcome columns and the 8 below
    columns.extend_from_slice(identity.key().values());
    columns.extend(outcome_row::columns(&report.outcome, contract));
    columns.extend([
        details
            .token
            .map_or(Value::Null, |token| Value::Uuid(memory.uuid(token))),
        // The attempt number is 0 if the record was not created by an attempt, but for example by `run_once`.
        match details.number {
            0 => Value::Null,
            number => Value::Int(number),
        },
        match details.lease_until {
            None | Some(RELEASED_LEASE) => Value::Null,
            Some(until) => Value::Timestamp(until),
        },
        report.retry_after.map_or(Value::Null, interval),
        text(details.recovery_point),
        json(details.recovery_data),
        text(details.provider_key),
        json(report.request),
    ]);
    columns
}

#[derive(Clone, Copy, Debug)]
pub(super) struct AttemptReport<'a> {
    pub outcome: Outcome<'a>,
    pub details: AttemptDetails<'a>,
    /// The time left on another worker's lease, in microseconds.
    pub retry_after: Option<i64>,
    /// The request body, returned to the caller that must perform it.
    pub request: Option<Json<'a>>,
}

impl<'a> AttemptReport<'a> {
    /// Builds the full report, for a caller that holds the current fencing token or has just acquired the attempt.
    pub fn for_worker(outcome: Outcome<'a>, attempt: &AttemptRecord<'a>) -> Self {
        AttemptReport {
            outcome,
            details: attempt.details,
            retry_after: None,
            request: match attempt.record.request {
                StoredRequest::Body { request, .. } if outcome.state == ReportedState::Acquired => {
                    request
                }
                _ => None,
            },
        }
    }

    /// Builds the report for a caller that is not the attempt's worker. It omits the token, recovery data and provider
    /// key, which would let that caller act on the attempt. `now` is in microseconds since 2000-01-01 UTC.
    pub fn for_observer(outcome: Outcome<'a>, attempt: &AttemptRecord<'a>, now: i64) -> Self {
        let details = AttemptDetails {
            number: attempt.details.number,
            lease_until: attempt.details.lease_until,
            ..AttemptDetails::default()
        };
        AttemptReport {
            outcome,
            details,
            retry_after: (outcome.state == ReportedState::InProgress).then(|| {
                match Lease::at(details.lease_until, now) {
                    Lease::Valid(remaining) => remaining,
                    _ => 0, // No valid lease, but another transaction is changing the record.
                }
            }),
            request: None,
        }
    }

    /// The report that `renew_attempt` returns if the record no longer exists, as after a purge.
    pub const GONE: AttemptReport<'static> = AttemptReport {
        outcome: Outcome {
            state: ReportedState::Stored(RecordState::Gone),
            replayed: false,
            output: EffectOutput {
                response: None,
                http_status: None,
                refusal: None,
            },
            created_at: None,
            completed_at: None,
        },
        details: AttemptDetails {
            number: 0,
            lease_until: None,
            token: None,
            recovery_point: None,
            recovery_data: None,
            provider_key: None,
        },
        retry_after: None,
        request: None,
    };
}
