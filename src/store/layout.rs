//! Each table's original definition, as the extension's scripts create it. Used to find columns and to detect changes.
//!
//! A record has a key (the primary key), a request that is compared with each retry, and a result that is replayed.
//! The decoders in `record` expect columns in the order of [`Layout::lookup_columns`].

mod auxiliary;

pub use auxiliary::{HISTORY, POSITIONS, auxiliary_objects, history_entry_columns};

use crate::identity::RecordTable;
use crate::pg::catalog::TableObject;
use crate::pg::values;
use crate::value::{Column, ColumnType, column};

const DEFAULT_NOW: &str = "not null = clock_timestamp()";

/// The original definition of a table that stores idempotency records.
#[derive(Debug)]
pub struct Layout {
    pub table: RecordTable,
    pub name: &'static str,
    /// The name of the primary key constraint, which detects concurrent calls with the same key.
    pub primary_key: &'static str,
    /// The name of the foreign key to `account`, if the table has one.
    pub foreign_key: Option<&'static str>,
    /// The primary key's columns, in index order.
    pub key: &'static [Column],
    pub request: &'static [Column],
    pub result: &'static [Column],
    /// The attempt number and lease expiry, which every lookup reads. Empty for a table that stores no attempts.
    pub attempt: &'static [Column],
    pub created_at: Column,
    /// The remaining attempt columns, which only the attempt functions read and write.
    pub others: &'static [Column],
    pub lease_index: Option<LeaseIndex>,
    /// The name and the deparsed expression of each CHECK constraint.
    pub checks: &'static [(&'static str, &'static str)],
}

/// The partial index of unfinished attempts, which contains the rows whose `lease_until` is not NULL.
#[derive(Debug)]
pub struct LeaseIndex {
    pub name: &'static str,
    /// The index's columns and deparsed predicate, in the format of [`TableObject::definition`].
    pub definition: &'static str,
    pub columns: [&'static str; 2],
}

/// The records of `debit_once`, keyed by account, operation and request key.
static DEBITS: Layout = Layout {
    table: RecordTable::Debits,
    name: "request_result",
    primary_key: "request_result_pkey",
    foreign_key: Some("request_result_account_id_fkey"),
    key: &[
        column("account_id", ColumnType::Bigint).with_constraints("not null"),
        column("operation", ColumnType::Text).with_constraints("not null"),
        column("request_key", ColumnType::Text).with_constraints("not null"),
    ],
    request: &[column("request", ColumnType::Json).with_constraints("not null")],
    result: &[column("response", ColumnType::Json).with_constraints("not null")],
    attempt: &[],
    created_at: column("created_at", ColumnType::Timestamp).with_constraints(DEFAULT_NOW),
    others: &[],
    lease_index: None,
    checks: &[],
};

/// The records of `consume_once`, keyed by subscriber and message ID.
static CREDITS: Layout = Layout {
    table: RecordTable::Credits,
    name: "processed_message",
    primary_key: "processed_message_pkey",
    foreign_key: Some("processed_message_account_id_fkey"),
    key: &[
        column("subscriber", ColumnType::Text).with_constraints("not null"),
        column("message_id", ColumnType::Uuid).with_constraints("not null"),
    ],
    request: &[
        column("account_id", ColumnType::Bigint).with_constraints("not null"),
        column("amount", ColumnType::Bigint),
        column("message", ColumnType::Json),
    ],
    result: &[],
    attempt: &[],
    created_at: column("processed_at", ColumnType::Timestamp).with_constraints(DEFAULT_NOW),
    others: &[],
    lease_index: None,
    checks: &[],
};

/// The records of `accept_message` and the batch functions, keyed by subscriber and message ID.
static MESSAGES: Layout = Layout {
    table: RecordTable::Messages,
    name: "accepted_message",
    primary_key: "accepted_message_pkey",
    foreign_key: None,
    key: &[
        column("subscriber", ColumnType::Text).with_constraints("not null"),
        column("message_id", ColumnType::Text).with_constraints("not null"),
    ],
    request: &[
        column("message", ColumnType::Json),
        column("comparison", ColumnType::Json),
    ],
    result: &[],
    attempt: &[],
    created_at: column("accepted_at", ColumnType::Timestamp).with_constraints(DEFAULT_NOW),
    others: &[],
    lease_index: None,
    checks: &[],
};

/// The records of all operations that are not built in, keyed by scope, operation and request key.
static REQUESTS: Layout = Layout {
    table: RecordTable::Requests,
    name: "idempotency_record",
    primary_key: "idempotency_record_pkey",
    foreign_key: None,
    key: &[
        column("scope", ColumnType::Text).with_constraints("not null"),
        column("operation", ColumnType::Text).with_constraints("not null"),
        column("request_key", ColumnType::Text).with_constraints("not null"),
    ],
    request: &[
        column("request", ColumnType::Json),
        column("comparison", ColumnType::Json),
    ],
    result: &[
        column("state", ColumnType::Text).with_constraints("not null = 'pending'::text"),
        column("response", ColumnType::Json),
        column("http_status", ColumnType::Int),
        column("sqlstate", ColumnType::Text),
        column("message", ColumnType::Text),
        column("detail", ColumnType::Text),
        column("hint", ColumnType::Text),
        column("completed_at", ColumnType::Timestamp),
    ],
    attempt: &[
        column("attempt", ColumnType::Int),
        column("lease_until", ColumnType::Timestamp),
    ],
    created_at: column("created_at", ColumnType::Timestamp).with_constraints(DEFAULT_NOW),
    others: &[
        column("token", ColumnType::Uuid),
        column("recovery_point", ColumnType::Text),
        column("recovery_data", ColumnType::Json),
        column("provider_key", ColumnType::Text),
    ],
    lease_index: Some(LeaseIndex {
        name: "idempotency_record_unfinished_idx",
        definition: "operation, lease_until where (lease_until IS NOT NULL)",
        columns: ["operation", "lease_until"],
    }),
    checks: &[(
        "idempotency_record_state_check",
        "(state = ANY (ARRAY['pending'::text, 'completed'::text, 'refused'::text, \
         'unknown'::text, 'abandoned'::text, 'gone'::text]))",
    )],
};

pub static LAYOUTS: [&Layout; 4] = [&DEBITS, &CREDITS, &MESSAGES, &REQUESTS];

pub fn lookup(table: RecordTable) -> &'static Layout {
    match table {
        RecordTable::Debits => &DEBITS,
        RecordTable::Credits => &CREDITS,
        RecordTable::Messages => &MESSAGES,
        RecordTable::Requests => &REQUESTS,
    }
}

/// The name of the table that stores account balances.
pub const ACCOUNT: &str = "account";

/// The columns of `account`, key first.
pub static ACCOUNT_COLUMNS: [Column; 2] = [
    column("account_id", ColumnType::Bigint).with_constraints("not null"),
    column("balance", ColumnType::Bigint).with_constraints("not null"),
];

/// The name of the table that stores the access granted to each role.
pub const GRANT: &str = "idempotency_grant";

/// The name of the table that stores each operation's contract.
pub const CONTRACT: &str = "operation_contract";

/// The name of the table that stores the secret from which provider keys are derived.
pub const SECRET: &str = "idempotency_provider_secret";

pub static SECRET_COLUMN: Column =
    column("secret", ColumnType::Uuid).with_constraints("not null = gen_random_uuid()");

/// The name of the table that lists transactions that committed long after writing a record.
pub const LATE: &str = "idempotency_late_transaction";

/// The name of the table that stores the purge progress of each record table.
pub const PROGRESS: &str = "idempotency_purge_state";

impl Layout {
    pub fn references_account(&self) -> bool {
        self.foreign_key.is_some()
    }

    /// The columns that a lookup reads, in order.
    pub fn lookup_columns(&self) -> impl Iterator<Item = &Column> {
        self.request
            .iter()
            .chain(self.result)
            .chain(self.attempt)
            .chain(core::iter::once(&self.created_at))
    }

    /// The columns that the attempt functions read, in order.
    pub fn attempt_lookup_columns(&self) -> impl Iterator<Item = &Column> {
        self.lookup_columns().chain(self.others)
    }
}

/// Whether a constraint is ON CONFLICT's arbiter: the primary key, or its temporary copy during REINDEX CONCURRENTLY.
pub fn is_arbiter(primary_key: &str, constraint: &str) -> bool {
    constraint.strip_prefix(primary_key).is_some_and(|suffix| {
        suffix.is_empty() || suffix.starts_with("_ccnew") || suffix.starts_with("_ccold")
    })
}

/// The original columns, indexes and constraints of a record table, written as `CatalogTable::objects` describes them.
pub fn record_objects(layout: &Layout) -> Vec<TableObject> {
    let non_key = layout.lookup_columns().chain(layout.others);
    let columns = layout.key.iter().chain(non_key);
    let mut objects = columns_and_primary_key(columns, layout.primary_key, layout.key);
    let index = layout.lease_index.iter();
    objects.extend(index.map(|index| TableObject::new("index", index.name, index.definition)));
    let to_account = |name| TableObject::new("constraint", name, "account_id of account");
    objects.extend(layout.foreign_key.map(to_account));
    let checks = layout.checks.iter();
    objects.extend(checks.map(|(name, check)| TableObject::new("constraint", *name, *check)));
    objects
}

/// The original columns, index and constraint of `account`, for comparison with the catalog.
pub fn account_objects() -> Vec<TableObject> {
    let key = &ACCOUNT_COLUMNS[..1];
    let mut objects = columns_and_primary_key(ACCOUNT_COLUMNS.iter(), "account_pkey", key);
    let check = TableObject::new("constraint", "account_balance_check", "(balance >= 0)");
    objects.push(check);
    objects
}

/// Describes `columns`, and the index named `primary_key` on the columns `key`, for comparison with the catalog.
fn columns_and_primary_key<'c>(
    columns: impl Iterator<Item = &'c Column>,
    primary_key: &str,
    key: &[Column],
) -> Vec<TableObject> {
    let names: Vec<&str> = key.iter().map(|column| column.name).collect();
    let definition = format!("primary {}", names.join(", "));
    let index = TableObject::new("index", primary_key, definition);
    columns.map(column_object).chain([index]).collect()
}

/// Describes a column by type OID, collation ("C" for text), nullability and default, for comparison with the catalog.
pub fn column_object(column: &Column) -> TableObject {
    let type_oid = values::type_of(column.kind).to_u32();
    let collation = match column.kind {
        ColumnType::Text | ColumnType::Texts => " C",
        _ => "",
    };
    let definition = format!("{type_oid}{collation} {}", column.constraints);
    TableObject::new("column", column.name, definition.trim_end())
}

/// Returns a message for each column, index, constraint or trigger of a table that differs from its original objects.
pub fn differences(actual: &[TableObject], original: &[TableObject]) -> Vec<String> {
    fn find<'p>(objects: &'p [TableObject], object: &TableObject) -> Option<&'p TableObject> {
        let mut objects = objects.iter();
        objects.find(|other| (other.kind, &other.name) == (object.kind, &object.name))
    }
    let describe = |object: &TableObject, change: &str| {
        format!("{} \"{}\" {change}", object.kind, object.name)
    };
    let compare = |object: &TableObject| match find(actual, object) {
        None => Some(describe(object, "is missing")),
        Some(other) => (other != object).then(|| describe(object, "was changed")),
    };
    let is_added = |object: &&TableObject| find(original, object).is_none();
    let added = actual.iter().filter(is_added);
    let missing_or_changed = original.iter().filter_map(compare);
    missing_or_changed
        .chain(added.map(|object| describe(object, "was added")))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_table_has_its_layout() {
        for layout in LAYOUTS {
            assert_eq!(lookup(layout.table).name, layout.name);
        }
    }

    #[test]
    fn reindex_concurrently_copies_count_as_the_primary_key() {
        let is_key = |constraint| is_arbiter(DEBITS.primary_key, constraint);
        assert!(is_key("request_result_pkey"));
        assert!(is_key("request_result_pkey_ccnew"));
        assert!(is_key("request_result_pkey_ccold1"));
        assert!(!is_key("request_result_pkey_of_mine"));
        assert!(!is_key("my_unique_index"));
    }

    #[test]
    fn missing_changed_and_added_objects_are_reported() {
        let object = |name: &str, definition: &str| TableObject::new("column", name, definition);
        let original = [object("a", "20"), object("b", "25 C")];
        let compare = |objects: &[TableObject]| differences(objects, &original);
        assert!(compare(&original).is_empty());
        assert_eq!(
            compare(&[object("c", ""), object("b", "2950")]),
            [
                "column \"a\" is missing",
                "column \"b\" was changed",
                "column \"c\" was added"
            ]
        );
        let index = TableObject::new("index", "a", "20");
        let added = compare(&[&original[..], &[index]].concat());
        assert_eq!(added, ["index \"a\" was added"]);
    }
}
