//! Reports the access path (direct or SPI) for each table, and how the tables have been altered since installation.

use crate::error::Result;
use crate::pg::call::FunctionCall;
use crate::store::{Store, access_path};
use crate::value::Value;
use pgrx::pg_sys::Datum;

sql_functions! {
    idempotency_table_access_0_1() = idempotency_table_access;
    idempotency_last_table_access_0_1() = idempotency_last_table_access;
    idempotency_table_changes_0_1() = idempotency_table_changes;
}

/// Returns the access path that the session's most recent call used, or NULL if there was none.
fn idempotency_last_table_access(call: &FunctionCall<'_>) -> Result<Datum> {
    let text = |text: &str| Value::Text(call.memory().text(text.as_bytes()));
    Ok(call.value(access_path::last_table_access().map_or(Value::Null, text)))
}

/// Returns one row per table: the access path that a call in this transaction would use, and the reason if it cannot
/// use direct access.
fn idempotency_table_access(call: &FunctionCall<'_>) -> Result<Datum> {
    let text = |text: &str| Value::Text(call.memory().text(text.as_bytes()));
    let store = Store::open(call.function(), call.memory())?;
    let rows: Vec<_> = access_path::for_all_tables(&store)?
        .into_iter()
        .map(|path| {
            let access = if path.obstacle.is_none() {
                "direct"
            } else {
                "spi"
            };
            let reason = path.obstacle.as_deref().map_or(Value::Null, text);
            vec![text(path.table), text(access), reason]
        })
        .collect();
    Ok(call.rows(rows.iter().map(Vec::as_slice)))
}

/// Returns one row for each difference between a table and its definition at installation.
fn idempotency_table_changes(call: &FunctionCall<'_>) -> Result<Datum> {
    let text = |text: &str| Value::Text(call.memory().text(text.as_bytes()));
    let store = Store::open(call.function(), call.memory())?;
    let rows: Vec<_> = access_path::changes(&store)?
        .into_iter()
        .map(|(table, change)| vec![text(table), text(&change)])
        .collect();
    Ok(call.rows(rows.iter().map(Vec::as_slice)))
}
