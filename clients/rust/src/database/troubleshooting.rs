//! The entries of the manual's troubleshooting page that errors and warnings name.

use sqlx::postgres::PgErrorPosition;

use super::errors::{Detail, Error, UNDEFINED_FUNCTION, reported};

const UNDEFINED_SCHEMA: &str = "3F000";

/// The anchor of an entry.
#[derive(Clone, Copy)]
pub(crate) struct Mistake(&'static str);

impl Mistake {
    const NOT_INSTALLED: Self = Self("a-function-is-not-found");
    pub const ROUTE_SETUP: Self = Self("a-route-is-not-set-up");
    pub const NESTING: Self = Self("two-adapters-conflict");
    pub const OPTION: Self = Self("an-option-is-rejected");
    pub const BODY_READ: Self = Self("the-request-body-was-already-read");
    pub const SCOPE: Self = Self("a-scope-is-rejected");
    pub const HANDLER: Self = Self("a-handler-cannot-run-in-the-transaction");
    pub const BYPASS: Self = Self("a-write-bypasses-the-transaction");
    pub const NOT_STORED: Self = Self("a-response-is-not-stored");
    pub const ATTEMPT: Self = Self("an-attempt-cannot-start");

    pub fn explain(self, message: &str) -> String {
        format!("{message}. See troubleshooting.md#{} in the manual.", self.0)
    }

    pub fn error(self, message: &str) -> Error {
        Error::configuration(self.explain(message))
    }

    pub fn not_stored(self, message: &str) -> Error {
        Error::ResponseNotStored(Detail::new(self.explain(message)))
    }

    /// Converts `error`, with `message` if the statement's own function or schema does not exist.
    pub fn if_not_installed(error: sqlx::Error, message: &str) -> Error {
        // An error in a trigger that the statement fires has no position in the statement.
        match reported(&error).map(|reported| (reported.code(), reported.position())) {
            Some((UNDEFINED_SCHEMA | UNDEFINED_FUNCTION, Some(PgErrorPosition::Original(_)))) => {
                Error::Configuration(Detail::caused(Self::NOT_INSTALLED.explain(message), error))
            }
            _ => error.into(),
        }
    }
}
