//! The layouts of tables that hold no idempotency records.

use crate::pg::catalog::Part;
use crate::value::{column, Column, ColumnType};

/// The installed definition of a table that holds no idempotency records, such as the attempt history.
#[derive(Debug)]
pub struct AuxiliaryTable {
    pub name: &'static str,
    pub primary_key: &'static str,
    /// The primary key's columns, in index order.
    pub key: &'static [Column],
    pub rest: &'static [Column],
    /// The name and the function of each trigger.
    pub triggers: &'static [(&'static str, &'static str)],
}

/// The table that stores the last position that each subscriber has accepted from each stream.
pub static POSITIONS: AuxiliaryTable = AuxiliaryTable {
    name: "accepted_position",
    primary_key: "accepted_position_pkey",
    key: &[
        column("subscriber", ColumnType::Text).that("not null"),
        column("stream", ColumnType::Text).that("not null"),
    ],
    rest: &[
        column("position", ColumnType::Bigint).that("not null"),
        column("accepted_at", ColumnType::Timestamp).that("not null = clock_timestamp()"),
    ],
    triggers: &[],
};

/// The append-only table that stores the history of attempts.
pub static HISTORY: AuxiliaryTable = AuxiliaryTable {
    name: "idempotency_attempt_history",
    primary_key: "idempotency_attempt_history_pkey",
    key: &[
        column("scope", ColumnType::Text).that("not null"),
        column("operation", ColumnType::Text).that("not null"),
        column("request_key", ColumnType::Text).that("not null"),
        column("entry_id", ColumnType::Uuid).that("not null = gen_random_uuid()"),
    ],
    rest: &[
        column("event", ColumnType::Text).that("not null"),
        column("attempt", ColumnType::Int).that("not null"),
        column("token", ColumnType::Uuid),
        column("note", ColumnType::Text),
        column("happened_at", ColumnType::Timestamp).that("not null = clock_timestamp()"),
        column("role", ColumnType::Text).that("not null"),
        column("login_role", ColumnType::Text).that("not null"),
        column("application_name", ColumnType::Text),
    ],
    triggers: &[(
        "idempotency_attempt_history_changed",
        "idempotency_refuse_change",
    )],
};

/// The history columns that make up a `HistoryEntry`.
pub fn entry() -> impl Iterator<Item = &'static Column> {
    HISTORY.rest[..5].iter().chain(HISTORY.key.last())
}

/// The installed columns, index and triggers of a table.
pub fn parts_of_auxiliary(table: &AuxiliaryTable) -> Vec<Part> {
    let columns = table.key.iter().chain(table.rest);
    let mut parts = super::keyed(columns, table.primary_key, table.key);
    let triggers = table.triggers.iter();
    parts.extend(triggers.map(|(name, function)| Part::new("trigger", *name, *function)));
    parts
}
