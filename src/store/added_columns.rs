//! Warns about a column that was added to one of the extension's tables. `pg_dump` writes the rows of such a table with
//! all their columns, but leaves its definition to `CREATE EXTENSION`, so a restore loads none of the rows.

use crate::pg::{errors, extension};
use crate::store::layout::{self, ACCOUNT, HISTORY, LAYOUTS, POSITIONS};
use core::cell::Cell;
use pgrx::pg_sys::Oid;

thread_local! {
    static HAS_WARNED: Cell<bool> = const { Cell::new(false) };
}

/// Warns, once per session, about the first column that was added to `account`, the attempt history, the positions or a
/// record table. `find_table` returns the OID for a table's name, or `None` to skip that table.
pub fn warn(find_table: impl Fn(&str) -> Option<Oid>) {
    if HAS_WARNED.get() {
        return;
    }
    let records = LAYOUTS.map(|layout| (layout.name, layout::record_objects(layout)));
    let others = [
        (ACCOUNT, layout::account_objects()),
        (HISTORY.name, layout::auxiliary_objects(&HISTORY)),
        (POSITIONS.name, layout::auxiliary_objects(&POSITIONS)),
    ];
    let mut tables = others.into_iter().chain(records);
    let added = tables.find_map(|(table, original)| {
        let is_added = |name: &String| original.iter().all(|object| object.name != *name);
        let columns = extension::column_names(find_table(table)?);
        Some((table, columns.into_iter().find(is_added)?))
    });
    if let Some((table, column)) = added {
        HAS_WARNED.set(true);
        errors::warning_with_hint(
            &format!(
                "column \"{column}\" was added to table \"{table}\" of extension \"idempotency\""
            ),
            "pg_dump omits the column's definition, so a restore will fail to load the table's rows.",
            "Move the data to a separate table with the same primary key, and drop the column.",
        );
    }
}
