//! The functions that read the call counters for the view `idempotency_metrics`.

use crate::error::Result;
use crate::grant::Access;
use crate::once::permission;
use crate::pg::call::FunctionCall;
use crate::store::counters;
use crate::value::Value;
use pgrx::pg_sys::Datum;

sql_functions! {
    idempotency_call_counts_0_4() = idempotency_call_counts;
    idempotency_counters_0_1() = idempotency_counters;
}

const NO_ROWS: [[Value<'static>; 0]; 0] = [];

/// Returns the rows of `idempotency_metrics`: one per operation, or none unless the caller may read every scope. If
/// calls are not counted, returns a single row whose last column gives the reason.
fn idempotency_call_counts(call: &FunctionCall<'_>) -> Result<Datum> {
    let text = |text: &[u8]| Value::Text(call.memory().text(text));
    if !permission::has_access(call, Access::Read, None)? {
        return Ok(call.rows(NO_ROWS));
    }
    let bigint = |count: u64| Value::Bigint(i64::try_from(count).unwrap_or(i64::MAX));
    Ok(match counters::for_current_database() {
        Ok(operations) => call.rows(operations.iter().map(|(operation, totals)| {
            let [outcomes @ .., without_key] = totals.counts.map(bigint);
            let mut row = vec![text(operation), Value::Timestamp(totals.since)];
            row.extend(outcomes);
            row.extend([bigint(totals.oldest_replay), without_key, Value::Null]);
            row
        })),
        Err(reason) => {
            // The operation, the start time, the counts and the oldest replay.
            let mut row = vec![Value::Null; counters::KINDS + 3];
            row.push(text(reason.as_bytes()));
            call.rows([row])
        }
    })
}

/// Returns no rows. The symbol must exist, because the scripts of every release declare a function with it.
fn idempotency_counters(call: &FunctionCall<'_>) -> Result<Datum> {
    Ok(call.rows(NO_ROWS))
}
