//! The access path that calls take to each table, and the changes of the tables since installation.

use crate::error::Result;
use crate::pg::call::FunctionCall;
use crate::store::{access_path, Store};
use crate::value::Value;
use pgrx::pg_sys::Datum;

sql_functions! {
    idempotency_table_access_0_1() = access_paths;
    idempotency_last_table_access_0_1() = last;
    idempotency_table_changes_0_1() = changes;
}

/// The access path of the last call in this session.
fn last(call: &FunctionCall<'_>) -> Result<Datum> {
    let text = |text: &str| Value::Text(call.memory().text(text.as_bytes()));
    Ok(call.value(access_path::last_table_access().map_or(Value::Null, text)))
}

/// One row per table: the access path that a call in this transaction would take, and why not the direct one.
fn access_paths(call: &FunctionCall<'_>) -> Result<Datum> {
    let text = |text: &str| Value::Text(call.memory().text(text.as_bytes()));
    let store = Store::open(call.function(), call.memory())?;
    let rows: Vec<_> = access_path::of_tables(&store)?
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

/// One row per change of a table since installation.
fn changes(call: &FunctionCall<'_>) -> Result<Datum> {
    let text = |text: &str| Value::Text(call.memory().text(text.as_bytes()));
    let store = Store::open(call.function(), call.memory())?;
    let rows: Vec<_> = access_path::changes(&store)?
        .into_iter()
        .map(|(table, change)| vec![text(table), text(&change)])
        .collect();
    Ok(call.rows(rows.iter().map(Vec::as_slice)))
}
