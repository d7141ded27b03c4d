//! The statements of the SQL access path. Their text is constant except for the schema name; only the `purge` module
//! generates statements per table.
//!
//! All names and operators are qualified, columns are listed, and caller input is passed as parameters. Lookups return
//! the columns of [`Layout::read`], followed by `xmin`.
//!
//! [`Layout::read`]: crate::store::layout::Layout::read

mod attempts;
pub mod late;
pub mod purge;

pub use attempts::OnAttempts;
pub use purge::OnPurge;

use crate::identity::RecordTable;
use crate::value::ColumnType::{self, Bigint, Int, Json, Jsons, Text, Texts, Timestamp, Uuid};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Action {
    Find(RecordTable),
    Reserve(RecordTable),
    FinishDebit,
    FinishRequest,
    /// Stores a request's result, provided that its record is in the expected state.
    Transition,
    ForgetRequest,
    FindMessages,
    ReserveMessages,
    WithdrawMessages,
    Position,
    Advance,
    Attempt(OnAttempts),
    Balance,
    Debit,
    Credit,
    Grants,
    Contract,
    Purge(OnPurge),
    ForgetRequests,
    NoteLate,
    SyncGrants,
}

pub struct Statement {
    pub text: String,
    pub parameters: Vec<ColumnType>,
}

/// A statement's text and the types of its parameters.
type Constant = (&'static str, &'static [ColumnType]);

/// The expression that returns `xmin` as the last column of every lookup. It casts through `text`, because `xid` has no
/// cast to an integer.
pub const XMIN: &str = "xmin::pg_catalog.text::pg_catalog.int8";

/// Returns the statement for `action`, with table names qualified by `schema`.
pub fn of(action: Action, schema: &str) -> Statement {
    let schema = quoted(schema);
    let (text, parameters): Constant = match action {
        Action::Find(RecordTable::Debits) => (
            "SELECT request, response, created_at, {xmin} FROM {schema}.request_result
              WHERE account_id OPERATOR(pg_catalog.=) $1 AND operation OPERATOR(pg_catalog.=) $2
                AND request_key OPERATOR(pg_catalog.=) $3",
            &[Bigint, Text, Text],
        ),
        Action::Find(RecordTable::Messages) => (
            "SELECT account_id, amount, message, processed_at, {xmin} FROM {schema}.processed_message
              WHERE subscriber OPERATOR(pg_catalog.=) $1 AND message_id OPERATOR(pg_catalog.=) $2",
            &[Text, Uuid],
        ),
        Action::Find(RecordTable::Accepted) => (
            "SELECT message, comparison, accepted_at, {xmin} FROM {schema}.accepted_message
              WHERE subscriber OPERATOR(pg_catalog.=) $1 AND message_id OPERATOR(pg_catalog.=) $2",
            &[Text, Text],
        ),
        Action::Find(RecordTable::Requests) => (
            "SELECT request, comparison, state, response, http_status, sqlstate, message, detail, hint,
                    completed_at, attempt, lease_until, created_at, {xmin}
               FROM {schema}.idempotency_record
              WHERE scope OPERATOR(pg_catalog.=) $1 AND operation OPERATOR(pg_catalog.=) $2
                AND request_key OPERATOR(pg_catalog.=) $3",
            &[Text, Text, Text],
        ),
        Action::Reserve(RecordTable::Debits) => (
            "INSERT INTO {schema}.request_result (account_id, operation, request_key, request, response)
             VALUES ($1, $2, $3, $4, $5)
             ON CONFLICT (account_id, operation, request_key) DO NOTHING RETURNING created_at",
            &[Bigint, Text, Text, Json, Json],
        ),
        Action::Reserve(RecordTable::Messages) => (
            "INSERT INTO {schema}.processed_message (subscriber, message_id, account_id, amount, message)
             VALUES ($1, $2, $3, $4, $5)
             ON CONFLICT (subscriber, message_id) DO NOTHING RETURNING processed_at",
            &[Text, Uuid, Bigint, Bigint, Json],
        ),
        Action::Reserve(RecordTable::Accepted) => (
            "INSERT INTO {schema}.accepted_message (subscriber, message_id, message, comparison)
             VALUES ($1, $2, $3, $4)
             ON CONFLICT (subscriber, message_id) DO NOTHING RETURNING accepted_at",
            &[Text, Text, Json, Json],
        ),
        Action::Reserve(RecordTable::Requests) => (
            "INSERT INTO {schema}.idempotency_record
                    (scope, operation, request_key, request, comparison, state, response, http_status,
                     sqlstate, message, detail, hint, completed_at)
             VALUES ($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13)
             ON CONFLICT (scope, operation, request_key) DO NOTHING RETURNING created_at",
            &[
                Text, Text, Text, Json, Json, Text, Json, Int, Text, Text, Text, Text, Timestamp,
            ],
        ),
        Action::FinishDebit => (
            "UPDATE {schema}.request_result SET response = $4
              WHERE account_id OPERATOR(pg_catalog.=) $1 AND operation OPERATOR(pg_catalog.=) $2
                AND request_key OPERATOR(pg_catalog.=) $3 RETURNING created_at",
            &[Bigint, Text, Text, Json],
        ),
        Action::FinishRequest => (
            "UPDATE {schema}.idempotency_record
                SET state = $4, response = $5, http_status = $6, sqlstate = $7, message = $8, detail = $9,
                    hint = $10, completed_at = $11
              WHERE scope OPERATOR(pg_catalog.=) $1 AND operation OPERATOR(pg_catalog.=) $2
                AND request_key OPERATOR(pg_catalog.=) $3 RETURNING created_at",
            &[
                Text, Text, Text, Text, Json, Int, Text, Text, Text, Text, Timestamp,
            ],
        ),
        Action::Transition => (
            "UPDATE {schema}.idempotency_record
                SET state = $5, response = $6, http_status = $7, sqlstate = $8, message = $9, detail = $10,
                    hint = $11, completed_at = $12
              WHERE scope OPERATOR(pg_catalog.=) $1 AND operation OPERATOR(pg_catalog.=) $2
                AND request_key OPERATOR(pg_catalog.=) $3 AND state OPERATOR(pg_catalog.=) $4
             RETURNING created_at",
            &[
                Text, Text, Text, Text, Text, Json, Int, Text, Text, Text, Text, Timestamp,
            ],
        ),
        Action::ForgetRequest => (
            "DELETE FROM {schema}.idempotency_record
              WHERE scope OPERATOR(pg_catalog.=) $1 AND operation OPERATOR(pg_catalog.=) $2
                AND request_key OPERATOR(pg_catalog.=) $3 RETURNING created_at",
            &[Text, Text, Text],
        ),
        Action::FindMessages => (
            "SELECT message_id, message, comparison, accepted_at, {xmin} FROM {schema}.accepted_message
              WHERE subscriber OPERATOR(pg_catalog.=) $1 AND message_id OPERATOR(pg_catalog.=) ANY ($2)",
            &[Text, Texts],
        ),
        // Rows are inserted in message ID order, so that two concurrent batches cannot deadlock.
        Action::ReserveMessages => (
            "INSERT INTO {schema}.accepted_message (subscriber, message_id, message, comparison)
             SELECT $1, n.* FROM ROWS FROM (pg_catalog.unnest($2), pg_catalog.unnest($3), pg_catalog.unnest($4))
                 AS n (message_id, message, comparison)
              ORDER BY n.message_id COLLATE pg_catalog.\"C\"
             ON CONFLICT (subscriber, message_id) DO NOTHING RETURNING message_id",
            &[Text, Texts, Jsons, Jsons],
        ),
        Action::WithdrawMessages => (
            "DELETE FROM {schema}.accepted_message
              WHERE subscriber OPERATOR(pg_catalog.=) $1 AND message_id OPERATOR(pg_catalog.=) ANY ($2)
             RETURNING message_id",
            &[Text, Texts],
        ),
        Action::Position => (
            "SELECT position, {xmin} FROM {schema}.accepted_position
              WHERE subscriber OPERATOR(pg_catalog.=) $1 AND stream OPERATOR(pg_catalog.=) $2",
            &[Text, Text],
        ),
        // The time is a parameter because Citus rejects volatile functions in DO UPDATE. The update applies only while
        // the stored position is below $5.
        Action::Advance => (
            "INSERT INTO {schema}.accepted_position AS p (subscriber, stream, position, accepted_at)
             VALUES ($1, $2, $3, $4)
             ON CONFLICT (subscriber, stream) DO UPDATE SET position = $3, accepted_at = $4
              WHERE p.position OPERATOR(pg_catalog.<) $5 RETURNING position",
            &[Text, Text, Bigint, Timestamp, Bigint],
        ),
        Action::Balance => (
            "SELECT balance FROM {schema}.account WHERE account_id OPERATOR(pg_catalog.=) $1",
            &[Bigint],
        ),
        Action::Debit => (
            "UPDATE {schema}.account SET balance = balance OPERATOR(pg_catalog.-) $2
              WHERE account_id OPERATOR(pg_catalog.=) $1 AND balance OPERATOR(pg_catalog.>=) $2
             RETURNING balance",
            &[Bigint, Bigint],
        ),
        Action::Credit => (
            "UPDATE {schema}.account SET balance = balance OPERATOR(pg_catalog.+) $2
              WHERE account_id OPERATOR(pg_catalog.=) $1 RETURNING balance",
            &[Bigint, Bigint],
        ),
        // The row is returned as jsonb, so that the statement also works on an older table with fewer columns.
        Action::Contract => (
            "SELECT pg_catalog.to_jsonb(c)
               FROM {schema}.operation_contract AS c WHERE c.operation OPERATOR(pg_catalog.=) $1",
            &[Text],
        ),
        Action::Grants => (
            "SELECT g.role::pg_catalog.oid::pg_catalog.int8, g.access, s.scope, g.scope_setting
               FROM {schema}.idempotency_grant AS g
               LEFT JOIN LATERAL pg_catalog.unnest(g.scopes) AS s (scope) ON true",
            &[],
        ),
        Action::ForgetRequests => (
            "SELECT {schema}.idempotency_forget_rows($1, $2, $3, $4)",
            &[Text, Bigint, Text, Text],
        ),
        Action::SyncGrants => (
            "SELECT pg_catalog.count(*)
               FROM (SELECT DISTINCT role, tableoid FROM {schema}.idempotency_grant) AS g
               JOIN pg_catalog.pg_class AS c ON c.oid OPERATOR(pg_catalog.=) g.tableoid
               LEFT JOIN pg_catalog.pg_roles AS r ON r.oid OPERATOR(pg_catalog.=) g.role
              CROSS JOIN LATERAL {schema}.idempotency_sync_privileges(g.role)
              CROSS JOIN LATERAL {schema}.idempotency_execute(
                    CASE WHEN NOT pg_catalog.has_schema_privilege(r.oid, c.relnamespace, 'USAGE')
                          AND pg_catalog.has_schema_privilege(c.relnamespace, 'USAGE WITH GRANT OPTION')
                         THEN ARRAY[pg_catalog.format('GRANT USAGE ON SCHEMA %s TO %s',
                                    c.relnamespace::pg_catalog.regnamespace, g.role)] END)",
            &[],
        ),
        Action::NoteLate => (
            "INSERT INTO {schema}.idempotency_late_transaction (transaction_id, seen_at)
             SELECT n::pg_catalog.xid, $2
               FROM pg_catalog.unnest(pg_catalog.string_to_array($1, ',')) AS n",
            &[Text, Timestamp],
        ),
        Action::Attempt(action) => attempts::of(action),
        Action::Purge(action) => return purge::of(action, &schema),
    };
    Statement {
        text: text.replace("{xmin}", XMIN).replace("{schema}", &schema),
        parameters: parameters.to_vec(),
    }
}

/// Quotes an identifier.
pub fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_schema_is_quoted_whatever_its_name() {
        assert_eq!(quoted("a\"b; DROP"), "\"a\"\"b; DROP\"");
    }
}
