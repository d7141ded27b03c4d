//! The errors that the Rust modules share. Their texts are defined here, except that [`Error::Argument`] and
//! [`Error::WrongState`] get theirs from the code that detects them. The `pg` module and the functions in `sql/` also
//! raise some errors directly.
//!
//! An error's machine-readable reason is sent in the constraint name field, and repeated in DETAIL because some drivers
//! drop that field. The SQLSTATE alone determines what a client should do: never retry 22023 with the same key; retry
//! 55P03, 40001, 40P01 and a lost connection; treat 55000 as a bug in the application. An error message must never show
//! a stored request, a response or another scope's key.

use crate::json::Difference;
use crate::pg::errors::ErrorReport;
use crate::pg::spi::PlanMismatch;

pub type Result<T> = core::result::Result<T, Error>;

/// An error that a call reports to the client. [`Error::report`] gives its SQLSTATE and text.
#[derive(Debug, PartialEq, Eq)]
pub enum Error {
    /// A debit or credit has a NULL or empty key, or a NULL or non-positive amount.
    KeyAndAmount,
    /// Any other invalid argument. The message names the argument and the problem.
    Argument { message: String, hint: &'static str },
    /// The key was used before with a different request.
    Mismatch(Vec<Difference>),
    /// The balance is lower than the amount: a business refusal.
    InsufficientBalance,
    /// The account does not exist, or row security hides it. The report imitates a foreign key violation.
    NoAccount {
        schema: String,
        table: &'static str,
        constraint: &'static str,
        account_id: i64,
    },
    /// The new balance is out of range for `bigint`. The report imitates the server's own overflow error.
    Overflow,
    /// A trigger, rule or policy suppressed the update of the balance.
    BalanceUnchanged,
    /// The caller has no grant for the scope.
    Scope,
    /// Another transaction holds the key, and the wait timeout has expired.
    InProgress,
    /// The synchronous standbys have not confirmed the key's record, and the wait timeout has expired.
    NotReplicated,
    /// An attempt holds the key. If `is_live`, its lease has not expired. Otherwise it has no valid lease, or its
    /// outcome is unknown.
    HeldByAttempt { is_live: bool },
    /// The caller's fencing token is not the attempt's current token.
    StaleAttempt,
    /// The call tried to finish an attempt in the transaction that began it, before the attempt's record was committed.
    SameTransaction,
    /// A transaction that both began and finished an attempt tried to commit. `idempotency.transactional_tests` permits
    /// both calls in one transaction, but the transaction must then roll back.
    TransactionalTest,
    /// The contract lists the HTTP status in `transient_statuses`, so a response with it is not stored.
    Transient {
        http_status: i32,
        hint: &'static str,
    },
    /// `purge_idempotency()` was called in a transaction block, where it cannot commit after each batch.
    InTransaction,
    /// A running effect called the extension with the key of the request that it is performing.
    KeyUsedByOwnEffect,
    /// The transaction has this many reservations that are neither completed nor refused.
    Unfinished(usize),
    /// The state of the record does not allow the call.
    WrongState {
        detail: &'static str,
        hint: &'static str,
    },
    /// The key was abandoned by `abandon_request` or `reconcile_attempt`.
    Abandoned,
    /// Only a tombstone remains of the key's record.
    Gone,
    /// The effect's function does not exist.
    NoEffect,
    /// The call repeatedly lost races for the key's record, its snapshot shows an outdated record, or a table or unique
    /// index was replaced concurrently.
    SerializationFailure,
    /// A table of the extension is missing from its schema.
    NoTable { schema: String, table: &'static str },
    /// The name of one of the extension's tables refers to another kind of relation, such as a view.
    NotATable {
        schema: String,
        table: &'static str,
        kind: &'static str,
    },
    /// A call on a Citus worker needs a table that is not distributed.
    NotDistributed { table: &'static str },
    /// The type of a column of the extension's tables was changed.
    ColumnType,
    /// The record was written by a later version of the extension, in a format that this version cannot read.
    NewerRecord,
}

impl Error {
    pub fn argument(message: impl Into<String>, hint: &'static str) -> Self {
        Error::Argument {
            message: message.into(),
            hint,
        }
    }

    pub fn report(self) -> ErrorReport {
        match self {
            Error::KeyAndAmount => ErrorReport::new("22023", "key and positive amount required")
                .reason("idempotency_invalid_argument")
                .hint("Pass a key that is not empty and an amount of at least 1."),
            Error::Argument { message, hint } => ErrorReport::new("22023", message)
                .reason("idempotency_invalid_argument")
                .hint(hint),
            Error::Mismatch(differences) => {
                ErrorReport::new("22023", "idempotency key reused with different request")
                    .reason("idempotency_request_mismatch")
                    .more_detail(&crate::json::describe(&differences))
                    .hint("Send the original request again, or use a new key for a new request.")
            }
            Error::InsufficientBalance => ErrorReport::new("P0001", "insufficient balance")
                .reason("idempotency_insufficient_balance")
                .hint("Nothing was stored. You can retry with the same key when the balance is sufficient."),
            Error::NoAccount {
                schema,
                table,
                constraint,
                account_id,
            } => ErrorReport {
                constraint: Some(constraint),
                schema: Some(schema),
                table: Some(table),
                ..ErrorReport::new(
                    "23503",
                    format!("insert or update on table \"{table}\" violates foreign key constraint \"{constraint}\""),
                )
                .more_detail(&format!("Key (account_id)=({account_id}) is not present in table \"account\"."))
            },
            Error::Overflow => ErrorReport::new("22003", "bigint out of range"),
            Error::BalanceUnchanged => ErrorReport::new("55000", "could not update the account balance")
                .reason("idempotency_wrong_state")
                .hint("Check for a trigger, rule or row security policy on table \"account\" that suppresses the update."),
            Error::Scope => ErrorReport::new("42501", "permission denied for the scope of an idempotency key")
                .reason("idempotency_scope")
                .hint("If the grant names a setting, set it in this transaction. Otherwise the owner of the extension's tables can grant the scope with grant_idempotency(). If the role owned the tables before a restore, a superuser can return them with idempotency_set_owner()."),
            Error::InProgress => ErrorReport::new("55P03", "another transaction holds the idempotency key")
                .reason("idempotency_in_progress")
                .hint("Retry later with the same key, or increase wait_timeout."),
            Error::NotReplicated => ErrorReport::new("55P03", "timed out waiting for synchronous replication of an idempotency record")
                .reason("idempotency_in_progress")
                .more_detail("The record is committed locally, but might be lost in a failover.")
                .hint("Retry later with the same key, and check the synchronous standbys in pg_stat_replication."),
            Error::HeldByAttempt { is_live } => ErrorReport::new("55P03", "an attempt holds the idempotency key")
                .reason("idempotency_in_progress")
                .hint(if is_live {
                    "The attempt's lease has not expired. Retry later with the same key."
                } else {
                    "The attempt's lease has expired or its outcome is unknown. Continue it with begin_attempt(), or record a verdict with reconcile_attempt()."
                }),
            Error::StaleAttempt => ErrorReport::new("22023", "token is not the current token of the attempt")
                .reason("idempotency_stale_attempt")
                .hint("Nothing was changed. Stop performing the request, since another worker may have taken it over; find_attempt() shows its state."),
            Error::SameTransaction => ErrorReport::new("55000", "attempt was begun by this transaction")
                .reason("idempotency_same_transaction")
                .hint("Commit before you perform the effect: the record must be durable before an external system is called. A test that rolls everything back can set \"idempotency.transactional_tests\"."),
            Error::TransactionalTest => ErrorReport::new("55000", "cannot commit a transaction that has finished an attempt that it began")
                .reason("idempotency_same_transaction")
                .hint("Roll back the transaction. \"idempotency.transactional_tests\" is for tests that never commit; turn it off in production."),
            Error::Transient { http_status, hint } => {
                ErrorReport::new("55000", format!("a response with status {http_status} is not final"))
                    .reason("idempotency_transient_status")
                    .more_detail("The operation's contract lists the status in transient_statuses.")
                    .hint(hint)
            }
            // Worded like the server's error for VACUUM in a transaction block.
            Error::InTransaction => ErrorReport::new("25001", "purge_idempotency() cannot run inside a transaction block")
                .reason("idempotency_in_transaction")
                .hint("The procedure commits after each batch. Call it outside a transaction block, or call purge_idempotency_batch() in your transaction."),
            Error::KeyUsedByOwnEffect => ErrorReport::new("55000", "idempotency key used inside its own effect")
                .reason("idempotency_unfinished")
                .hint("Use another key for the inner call, or make the call after the outer one has ended."),
            Error::Unfinished(open) => ErrorReport::new("55000", "unfinished idempotency reservation")
                .reason("idempotency_unfinished")
                .more_detail(&format!("Reservations that are neither completed nor refused: {open}."))
                .hint("Call complete_request() or refuse_request() for each reservation before committing, or roll back."),
            Error::WrongState { detail, hint } => {
                ErrorReport::new("55000", "idempotency key is in the wrong state for this call")
                    .reason("idempotency_wrong_state")
                    .more_detail(detail)
                    .hint(hint)
            }
            Error::Abandoned => ErrorReport::new("22023", "idempotency key was abandoned")
                .reason("idempotency_abandoned")
                .hint("The request was abandoned: do not perform it. Use a new key for a new request."),
            Error::Gone => ErrorReport::new("22023", "record of the idempotency key has been purged")
                .reason("idempotency_gone")
                .hint("The request may have been performed, but no response is stored. Do not perform it again."),
            Error::NoEffect => ErrorReport::new("42883", "effect does not exist")
                .reason("idempotency_invalid_argument")
                .more_detail("The function was dropped or recreated after the statement was prepared.")
                .hint("Name an existing function, as in 'place_order(jsonb)'. Prepare the statement again, or pass the function as a parameter ($1::regprocedure)."),
            Error::SerializationFailure => ErrorReport::new("40001", "could not serialize access to an idempotency key")
                .hint("Retry the transaction with the same key."),
            Error::NoTable { schema, table } => ErrorReport {
                schema: Some(schema.clone()),
                table: Some(table),
                ..ErrorReport::new(
                    "42P01",
                    format!("table \"{table}\" of extension \"idempotency\" is missing from schema \"{schema}\""),
                )
                .hint("The table was renamed, dropped or removed from the extension. Undo the change or restore a backup, then run verify_idempotency().")
            },
            Error::NotATable { schema, table, kind } => ErrorReport {
                schema: Some(schema.clone()),
                table: Some(table),
                ..ErrorReport::new(
                    "42809",
                    format!("\"{table}\" of extension \"idempotency\" in schema \"{schema}\" is a {kind} and not a table"),
                )
                .hint("Restore the table that the extension was installed with.")
            },
            Error::NotDistributed { table } => ErrorReport::new("55000", format!("table \"{table}\" is not distributed"))
                .reason("idempotency_wrong_state")
                .more_detail("This Citus worker has a separate copy of the table, so a retry could run twice.")
                .hint("Run CALL distribute_idempotency() on the coordinator, or send the call to the coordinator."),
            Error::ColumnType => ErrorReport::new("42804", "column type was changed in a table of extension \"idempotency\"")
                .hint("Restore the column's original type. Store custom data in a separate table."),
            Error::NewerRecord => ErrorReport::new("0A000", "idempotency record was written by a later version of extension \"idempotency\"")
                .hint("Install the library of that version on this server."),
        }
    }
}

impl From<PlanMismatch> for Error {
    fn from(mismatch: PlanMismatch) -> Self {
        match mismatch {
            PlanMismatch::OtherTable => Error::SerializationFailure,
            PlanMismatch::ColumnType => Error::ColumnType,
        }
    }
}

impl From<Error> for ErrorReport {
    fn from(error: Error) -> Self {
        error.report()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_three_fixed_messages_are_exact() {
        for (error, sqlstate, message) in [
            (
                Error::KeyAndAmount,
                "22023",
                "key and positive amount required",
            ),
            (
                Error::Mismatch(vec![]),
                "22023",
                "idempotency key reused with different request",
            ),
            (Error::InsufficientBalance, "P0001", "insufficient balance"),
        ] {
            let report = error.report();
            assert_eq!(
                (report.sqlstate, report.message.as_str()),
                (sqlstate, message)
            );
        }
    }

    #[test]
    fn the_sqlstate_determines_whether_to_retry() {
        let sqlstate = |error: Error| error.report().sqlstate;
        for never in [
            Error::KeyAndAmount,
            Error::argument("x", "y"),
            Error::Mismatch(vec![]),
            Error::Abandoned,
            Error::Gone,
            Error::StaleAttempt,
        ] {
            assert_eq!(sqlstate(never), "22023");
        }
        for later in [
            Error::InProgress,
            Error::NotReplicated,
            Error::HeldByAttempt { is_live: false },
        ] {
            assert_eq!(sqlstate(later), "55P03");
        }
        assert_eq!(sqlstate(Error::SerializationFailure), "40001");
        for program_fault in [
            Error::KeyUsedByOwnEffect,
            Error::Unfinished(1),
            Error::SameTransaction,
            Error::TransactionalTest,
        ] {
            assert_eq!(sqlstate(program_fault), "55000");
        }
    }

    #[test]
    fn table_errors_set_the_schema_and_table_fields() {
        let (schema, table) = ("s".to_owned(), "t");
        let errors = [
            Error::NoAccount {
                schema: schema.clone(),
                table,
                constraint: "c",
                account_id: 1,
            },
            Error::NoTable {
                schema: schema.clone(),
                table,
            },
            Error::NotATable {
                schema,
                table,
                kind: "view",
            },
        ];
        let fields = errors.map(|error| {
            let report = error.report();
            assert_eq!(
                (report.schema.as_deref(), report.table),
                (Some("s"), Some(table))
            );
            report.constraint
        });
        assert_eq!(fields, [Some("c"), None, None]);
    }

    #[test]
    fn constraint_and_detail_have_the_reason() {
        for error in [
            Error::KeyAndAmount,
            Error::argument("x", "y"),
            Error::Mismatch(vec![]),
            Error::InsufficientBalance,
            Error::BalanceUnchanged,
            Error::InProgress,
            Error::InTransaction,
            Error::KeyUsedByOwnEffect,
            Error::Scope,
            Error::Abandoned,
            Error::Gone,
            Error::HeldByAttempt { is_live: true },
            Error::StaleAttempt,
            Error::SameTransaction,
            Error::Transient {
                http_status: 503,
                hint: "x",
            },
        ] {
            let report = error.report();
            let reason = report.constraint.unwrap_or_default();
            assert!(reason.starts_with("idempotency_"));
            assert!(report.detail.unwrap_or_default().contains(reason));
            assert!(report.hint.is_some());
        }
    }
}
