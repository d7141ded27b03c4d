//! The entries of the manual's troubleshooting page that errors and warnings name.

/// The anchor of an entry.
#[derive(Clone, Copy)]
pub(crate) struct Mistake(&'static str);

impl Mistake {
    pub const NOT_INSTALLED: Self = Self("a-function-is-not-found");
    pub const ROUTE_SETUP: Self = Self("a-route-is-not-set-up");
    pub const SCOPE: Self = Self("a-scope-is-rejected");
    pub const HANDLER: Self = Self("a-handler-cannot-run-in-the-transaction");
    pub const BYPASS: Self = Self("a-write-bypasses-the-transaction");
    pub const NOT_STORED: Self = Self("a-response-is-not-stored");
    pub const ATTEMPT: Self = Self("an-attempt-cannot-start");

    pub fn explain(self, message: &str) -> String {
        format!("{message}. See troubleshooting.md#{} in the manual.", self.0)
    }
}
