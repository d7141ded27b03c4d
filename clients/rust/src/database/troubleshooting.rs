//! The entries of the manual's troubleshooting page that errors and warnings name.

use sqlx::postgres::PgErrorPosition;

use super::errors::{Detail, Error, reported};

const UNDEFINED_SCHEMA: &str = "3F000";
const UNDEFINED_FUNCTION: &str = "42883";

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
    pub const NAME: Self = Self("a-key-or-message-id-is-rejected");
    pub const HANDLER: Self = Self("a-handler-cannot-run-in-the-transaction");
    pub const CLIENT_ERROR: Self = Self("a-4xx-response-follows-a-write");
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

    /// Converts `error`, and names the remedy if the statement's own function or schema does not exist.
    pub fn if_not_installed(schema: &str, error: sqlx::Error) -> Error {
        // An error in a trigger that the statement fires has no position in the statement.
        match reported(&error).map(|reported| (reported.code(), reported.position())) {
            Some((UNDEFINED_SCHEMA | UNDEFINED_FUNCTION, Some(PgErrorPosition::Original(_)))) => {
                let message = format!(
                    "\"idempotency\" is not installed in schema \"{schema}\", or is older than 0.9.0; call \
                     pg_idempotency::install or run install_sql in a migration, update the extension with ALTER \
                     EXTENSION idempotency UPDATE, or pass the schema of an existing installation to schema()"
                );
                Error::Configuration(Detail::caused(Self::NOT_INSTALLED.explain(&message), error))
            }
            _ => error.into(),
        }
    }
}
