//! The layouts of tables that hold no idempotency records.

use crate::pg::catalog::TableObject;
use crate::store::layout::DEFAULT_NOW;
use crate::value::{Column, ColumnType, column};

/// The original definition of a table that holds no idempotency records, such as the attempt history.
#[derive(Debug)]
pub struct AuxiliaryTable {
    pub name: &'static str,
    pub primary_key: &'static str,
    /// The primary key's columns, in index order.
    pub key: &'static [Column],
    pub others: &'static [Column],
    /// The name and the function of each trigger.
    pub triggers: &'static [(&'static str, &'static str)],
}

/// The table that stores the last position that each subscriber has accepted from each stream.
pub static POSITIONS: AuxiliaryTable = AuxiliaryTable {
    name: "accepted_position",
    primary_key: "accepted_position_pkey",
    key: &[
        column("subscriber", ColumnType::Text).with_constraints("not null"),
        column("stream", ColumnType::Text).with_constraints("not null"),
    ],
    others: &[
        column("position", ColumnType::Bigint).with_constraints("not null"),
        column("accepted_at", ColumnType::Timestamp).with_constraints(DEFAULT_NOW),
    ],
    triggers: &[],
};

/// The append-only table that stores the history of attempts.
pub static HISTORY: AuxiliaryTable = AuxiliaryTable {
    name: "idempotency_attempt_history",
    primary_key: "idempotency_attempt_history_pkey",
    key: &[
        column("scope", ColumnType::Text).with_constraints("not null"),
        column("operation", ColumnType::Text).with_constraints("not null"),
        column("request_key", ColumnType::Text).with_constraints("not null"),
        column("entry_id", ColumnType::Uuid).with_constraints("not null = gen_random_uuid()"),
    ],
    others: &[
        column("event", ColumnType::Text).with_constraints("not null"),
        column("attempt", ColumnType::Int).with_constraints("not null"),
        column("token", ColumnType::Uuid),
        column("note", ColumnType::Text),
        column("happened_at", ColumnType::Timestamp).with_constraints(DEFAULT_NOW),
        column("role", ColumnType::Text).with_constraints("not null"),
        column("login_role", ColumnType::Text).with_constraints("not null"),
        column("application_name", ColumnType::Text),
    ],
    triggers: &[(
        "idempotency_attempt_history_changed",
        "idempotency_refuse_change",
    )],
};

/// The history columns that make up a `HistoryEntry`: the five from `event` to `happened_at`, and then `entry_id`.
pub fn history_entry_columns() -> impl Iterator<Item = &'static Column> {
    HISTORY.others[..5].iter().chain(HISTORY.key.last())
}

/// The columns, index and triggers that the extension's scripts define for `table`, for comparison with the catalog.
pub fn auxiliary_objects(table: &AuxiliaryTable) -> Vec<TableObject> {
    let columns = table.key.iter().chain(table.others);
    let mut objects = super::columns_and_primary_key(columns, table.primary_key, table.key);
    let triggers = table.triggers.iter();
    objects.extend(triggers.map(|(name, function)| TableObject::new("trigger", *name, *function)));
    objects
}
