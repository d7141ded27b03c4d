//! The errors that the Rust modules share. `sql/errors` has their SQLSTATEs, reasons and texts, from which
//! `make generate` writes `error/list.rs`. The `pg` module and the functions in `sql/` also raise some errors directly.
//!
//! An error's machine-readable reason is sent in the constraint name field, and repeated in DETAIL because some drivers
//! drop that field. The SQLSTATE alone determines what a client should do: never retry 22023 with the same key; retry
//! 55P03, 40001, 40P01 and a lost connection; treat 55000 as a bug in the application. An error message must never show
//! a stored request, a response or another scope's key.

use crate::pg::errors::ErrorReport;
use crate::pg::spi::PlanMismatch;
use core::fmt::Arguments;

pub type Result<T> = core::result::Result<T, Error>;

/// The reasons that callers of [`Error::reason`] tell apart.
pub const INVALID_ARGUMENT: &str = "idempotency_invalid_argument";
pub const TRANSIENT_STATUS: &str = "idempotency_transient_status";

/// Declares [`Error`]. Each entry has a SQLSTATE, a reason, and format strings for the message, detail and hint. An
/// error without values becomes a variant, which costs nothing to create, and any other becomes a function.
macro_rules! errors {
    (
        variants { $($variant:ident = $code:literal, $why:literal, $($fixed:literal),*;)* }
        functions { $($function:ident($($value:ident),*) = $sqlstate:literal, $reason:literal, $($text:literal),*;)* }
    ) => {
        use crate::pg::errors::ErrorReport;

        /// An error that a call reports to the client.
        #[derive(Debug, PartialEq, Eq)]
        #[allow(dead_code, reason = "only the SQL edition raises some of the errors")]
        pub enum Error {
            $($variant,)*
            Reported(Box<ErrorReport>),
        }

        impl Error {
            $(#[cold]
            pub fn $function($($value: impl core::fmt::Display),*) -> Self {
                Error::Reported(Box::new(super::build_report($sqlstate, $reason, [$(format_args!($text)),*])))
            })*

            /// The machine-readable reason, such as [`INVALID_ARGUMENT`](super::INVALID_ARGUMENT), if there is one.
            pub fn reason(&self) -> Option<&'static str> {
                match self {
                    $(Error::$variant => Some($why).filter(|reason| !reason.is_empty()),)*
                    Error::Reported(report) => report.constraint,
                }
            }

            pub fn report(self) -> ErrorReport {
                match self {
                    $(Error::$variant => super::build_report($code, $why, [$(format_args!($fixed)),*]),)*
                    Error::Reported(report) => *report,
                }
            }
        }
    };
}

mod list;
pub use list::Error;

/// Builds a report. `texts` are the message, detail and hint. An empty reason, detail or hint is omitted.
fn build_report(
    sqlstate: &'static str,
    reason: &'static str,
    texts: [Arguments<'_>; 3],
) -> ErrorReport {
    let [message, detail, hint] = texts.map(|text| text.to_string());
    let mut report = ErrorReport::new(sqlstate, message);
    if !reason.is_empty() {
        report = report.reason(reason);
    }
    if !detail.is_empty() {
        report = report.more_detail(&detail);
    }
    if !hint.is_empty() {
        report = report.hint(hint);
    }
    report
}

impl Error {
    /// Sets the error's schema name and table name fields, like PostgreSQL's `errtable`.
    pub fn in_table(self, schema: &str, table: &'static str) -> Self {
        Error::Reported(Box::new(ErrorReport {
            schema: Some(schema.to_owned()),
            table: Some(table),
            ..self.report()
        }))
    }
}

impl From<PlanMismatch> for Error {
    fn from(mismatch: PlanMismatch) -> Self {
        match mismatch {
            PlanMismatch::OtherTable => Error::Serialization,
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
    fn the_main_errors_of_debit_once_keep_their_exact_text() {
        let errors = [
            Error::KeyAndAmount,
            Error::mismatch("The requests differ."),
            Error::InsufficientBalance,
        ];
        let actual = errors.map(|error| {
            let report = error.report();
            format!("{} {}", report.sqlstate, report.message)
        });
        let expected = [
            "22023 key and positive amount required",
            "22023 idempotency key reused with different request",
            "P0001 insufficient balance",
        ];
        assert_eq!(actual, expected);
    }

    #[test]
    fn the_sqlstate_tells_whether_to_retry() {
        use Error::*;
        let sqlstate = |error: Error| error.report().sqlstate;
        for permanent in [KeyAndAmount, Abandoned, Gone, StaleToken] {
            assert_eq!(sqlstate(permanent), "22023");
        }
        for retryable in [InProgress, NotReplicated, LiveAttempt, OpenAttempt] {
            assert_eq!(sqlstate(retryable), "55P03");
        }
        assert_eq!(sqlstate(Serialization), "40001");
        for application_bug in [OwnEffect, SameTransaction, TransactionalTest] {
            assert_eq!(sqlstate(application_bug), "55000");
        }
        assert_eq!(sqlstate(Error::unfinished(1)), "55000");
    }

    #[test]
    fn placeholders_in_an_argument_are_not_expanded() {
        let report = Error::too_long("{size} %s", 3, 2).report();
        let expected = "{size} %s is too long: 3 bytes, at most 2 are allowed";
        assert_eq!(report.message, expected);
    }

    #[test]
    fn constraint_and_detail_have_the_reason() {
        let report = Error::unfinished(2).report();
        let detail = "Reason: idempotency_unfinished. Reservations that are neither completed nor refused: 2.";
        assert_eq!(report.constraint, Some("idempotency_unfinished"));
        assert_eq!(report.detail.as_deref(), Some(detail));
        assert!(report.hint.is_some());
    }

    #[test]
    fn empty_fields_are_omitted() {
        let expected = ErrorReport::new("22003", "bigint out of range");
        assert_eq!(Error::Overflow.report(), expected);
    }

    #[test]
    fn an_error_can_name_its_table() {
        let report = Error::ColumnType.in_table("s", "t").report();
        let fields = (report.sqlstate, report.schema.as_deref(), report.table);
        assert_eq!(fields, ("42804", Some("s"), Some("t")));
    }

    #[test]
    fn both_fixed_and_formatted_errors_have_a_reason() {
        let invalid = Some(INVALID_ARGUMENT);
        assert_eq!(Error::BlankNote.reason(), invalid);
        assert_eq!(Error::not_finite("message").reason(), invalid);
        let transient = Error::transient_response(503);
        assert_eq!(transient.reason(), Some(TRANSIENT_STATUS));
        assert_eq!(Error::NewerRecord.reason(), None);
    }
}
