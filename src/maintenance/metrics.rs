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

/// Returns one row of counters per operation, or no rows unless the caller may read every scope. If the counters are
/// unavailable, returns one row whose last column gives the reason.
fn idempotency_call_counts(call: &FunctionCall<'_>) -> Result<Datum> {
    Ok(call.rows(rows(call)?.iter().map(Vec::as_slice)))
}

/// Returns the counters in the row format of the 0.3.0 view. That format has no `without_key` column, so that count is
/// returned as text in the last column, which otherwise gives the reason why the counters are unavailable.
fn idempotency_counters(call: &FunctionCall<'_>) -> Result<Datum> {
    let mut rows = rows(call)?;
    for row in &mut rows {
        if let Value::Bigint(without_key) = row.remove(WITHOUT_KEY) {
            row[WITHOUT_KEY] = Value::Text(call.memory().text(without_key.to_string().as_bytes()));
        }
    }
    Ok(call.rows(rows.iter().map(Vec::as_slice)))
}

/// The index of column `without_key`, which follows the operation, the start time, the counts and the oldest replay.
const WITHOUT_KEY: usize = counters::KINDS + 3;

/// Returns one row of counters per operation, and none to a caller without access. If calls are not counted, returns a
/// single row whose last column gives the reason.
fn rows<'a>(call: &FunctionCall<'a>) -> Result<Vec<Row<'a>>> {
    let text = |text: &[u8]| Value::Text(call.memory().text(text));
    if !permission::has_access(call, Access::Read, None)? {
        return Ok(Vec::new());
    }
    let number = |count: u64| Value::Bigint(i64::try_from(count).unwrap_or(i64::MAX));
    Ok(match counters::all() {
        Ok(all) => all
            .iter()
            .map(|(operation, counted)| {
                let mut row = vec![text(operation), Value::Timestamp(counted.since)];
                row.extend(counted.counts.map(number));
                row.extend([
                    number(counted.oldest_replay),
                    number(counted.without_key),
                    Value::Null,
                ]);
                row
            })
            .collect(),
        Err(reason) => {
            let mut row = vec![Value::Null; WITHOUT_KEY + 1];
            row.push(text(reason.as_bytes()));
            vec![row]
        }
    })
}
