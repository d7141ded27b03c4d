//! Warns about a column that was added to one of the extension's tables. `pg_dump` writes the rows of such a table with
//! all their columns, but leaves its definition to `CREATE EXTENSION`, so a restore loads none of the rows.

use crate::pg::{errors, extension};
use crate::store::layout::{self, ACCOUNT, HISTORY, LAYOUTS, POSITIONS};
use core::cell::Cell;
use pgrx::pg_sys::Oid;

thread_local! {
    static HAS_WARNED: Cell<bool> = const { Cell::new(false) };
}

/// Warns about the first added column of `account` or a table of keys, once per session. `find_table` returns the OID
/// for the name of one of the extension's tables, or `None` to skip that table.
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
    let added = others
        .into_iter()
        .chain(records)
        .find_map(|(table, objects)| {
            let is_added = |name: &String| objects.iter().all(|object| object.name != *name);
            let column = extension::column_names(find_table(table)?)
                .into_iter()
                .find(is_added)?;
            Some((table, column))
        });
    if let Some((table, column)) = added {
        HAS_WARNED.set(true);
        errors::warning_with_hint(
            &format!("column \"{column}\" was added to table \"{table}\" of extension \"idempotency\""),
            "pg_dump omits the column's definition, so a restore will fail to load the table's rows.",
            "Move the data to a separate table with the same primary key, and drop the column.",
        );
    }
}
