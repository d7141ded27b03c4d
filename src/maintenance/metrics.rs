//! The counters behind `idempotency_metrics`.

use crate::error::Result;
use crate::grant::Access;
use crate::once::permission;
use crate::pg::call::FunctionCall;
use crate::store::counters;
use crate::value::Value;
use pgrx::pg_sys::Datum;

sql_functions! {
    idempotency_counters_0_1() = metrics;
}

/// One row per operation, for callers that may read every scope. If calls are not counted, one row whose last column
/// says why. In an operation's row that column has the number of calls without a key, since the function was released
/// with these columns.
fn metrics(call: &FunctionCall<'_>) -> Result<Datum> {
    let text = |text: &[u8]| Value::Text(call.memory().text(text));
    if !permission::has_access(call, Access::Read, None)? {
        return Ok(call.rows([]));
    }
    let number = |count: u64| Value::Bigint(i64::try_from(count).unwrap_or(i64::MAX));
    let rows = match counters::all() {
        Ok(all) => all
            .iter()
            .map(|(operation, counted)| {
                let mut row = vec![text(operation), Value::Timestamp(counted.since)];
                row.extend(counted.counts.map(number));
                row.extend([
                    number(counted.oldest_replay),
                    text(counted.without_key.to_string().as_bytes()),
                ]);
                row
            })
            .collect(),
        Err(reason) => {
            let mut row = vec![Value::Null; counters::KINDS + 3];
            row.push(text(reason.as_bytes()));
            vec![row]
        }
    };
    Ok(call.rows(rows.iter().map(Vec::as_slice)))
}
