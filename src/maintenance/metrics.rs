//! The functions that read the call counters for the view `idempotency_metrics`.

use crate::error::Result;
use crate::grant::Access;
use crate::once::permission;
use crate::pg::call::FunctionCall;
use crate::store::counters;
use crate::value::{Row, Value};
use pgrx::pg_sys::Datum;

sql_functions! {
    idempotency_call_counts_0_4() = idempotency_call_counts;
    idempotency_counters_0_1() = idempotency_counters;
}

/// Returns the rows of `idempotency_metrics`: one per operation, or one with the reason why calls are not counted.
fn idempotency_call_counts(call: &FunctionCall<'_>) -> Result<Datum> {
    Ok(call.rows(counter_rows(call)?.iter().map(Vec::as_slice)))
}

/// Returns the counters to a database that still has the 0.3.0 view, which has no `without_key` column. That count is
/// returned as text in the last column, which otherwise gives the reason why the counters are unavailable.
fn idempotency_counters(call: &FunctionCall<'_>) -> Result<Datum> {
    let mut rows = counter_rows(call)?;
    for row in &mut rows {
        // The removal shifts the last column, the reason, to this index.
        if let Value::Bigint(without_key) = row.remove(WITHOUT_KEY_INDEX) {
            row[WITHOUT_KEY_INDEX] =
                Value::Text(call.memory().text(without_key.to_string().as_bytes()));
        }
    }
    Ok(call.rows(rows.iter().map(Vec::as_slice)))
}

/// The index of column `without_key`, which follows the operation, the start time, the counts and the oldest replay.
const WITHOUT_KEY_INDEX: usize = counters::KINDS + 3;

/// Returns one row of counters per operation, or no rows unless the caller may read every scope. If calls are not
/// counted, returns a single row whose last column gives the reason.
fn counter_rows<'a>(call: &FunctionCall<'a>) -> Result<Vec<Row<'a>>> {
    let text = |text: &[u8]| Value::Text(call.memory().text(text));
    if !permission::has_access(call, Access::Read, None)? {
        return Ok(Vec::new());
    }
    let bigint = |count: u64| Value::Bigint(i64::try_from(count).unwrap_or(i64::MAX));
    Ok(match counters::for_current_database() {
        Ok(operations) => operations
            .iter()
            .map(|(operation, totals)| {
                let mut row = vec![text(operation), Value::Timestamp(totals.since)];
                row.extend(totals.counts.map(bigint));
                row.extend([
                    bigint(totals.oldest_replay),
                    bigint(totals.without_key),
                    Value::Null,
                ]);
                row
            })
            .collect(),
        Err(reason) => {
            let mut row = vec![Value::Null; WITHOUT_KEY_INDEX + 1];
            row.push(text(reason.as_bytes()));
            vec![row]
        }
    })
}
