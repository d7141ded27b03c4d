//! The tables of which calls read and write single columns, and that hold no records.

use crate::pg::catalog::Part;
use crate::value::{column, Column, ColumnType};

/// One of them.
#[derive(Debug)]
pub struct AuxiliaryTable {
    pub name: &'static str,
    pub primary_key: &'static str,
    /// The primary key's columns, in its order.
    pub key: &'static [Column],
    pub rest: &'static [Column],
    /// Its triggers, each with its function.
    pub triggers: &'static [(&'static str, &'static str)],
}

/// Positions in logs: the last one that a subscriber has accepted of a stream, and when.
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

/// What was done to attempts.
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
        column("role", ColumnType::Text).that("not null"),
        column("login_role", ColumnType::Text).that("not null"),
        column("application_name", ColumnType::Text),
        column("happened_at", ColumnType::Timestamp).that("not null = clock_timestamp()"),
    ],
    triggers: &[(
        "idempotency_attempt_history_changed",
        "idempotency_refuse_change",
    )],
};

/// What an entry of the history says, which is read.
pub fn entry() -> &'static [Column] {
    &HISTORY.rest[..4]
}

/// What there is of such a table that is as installed.
pub fn parts_of_auxiliary(table: &AuxiliaryTable) -> Vec<Part> {
    let columns = table.key.iter().chain(table.rest);
    let mut parts = super::keyed(columns, table.primary_key, table.key);
    let triggers = table.triggers.iter();
    parts.extend(triggers.map(|(name, function)| Part::new("trigger", *name, *function)));
    parts
}
