//! The two modes of a route.

/// How a route is protected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// For a handler whose effects are all writes on [`Tx`](crate::axum::Tx). They happen exactly once, and a
    /// failed request can be retried. Its locks are held until the response is complete.
    Transaction,
    /// For a handler with an effect outside the database, such as mail. It runs unchanged and at most once.
    /// After a crash or a 5xx response, retries get status 409 until a recovery job or an operator reconciles the
    /// attempt. Unless the handler moves money, give it an operation whose [contract](crate::configure_operation) has
    /// `"reconcile": false`: retries then get a final 500. Requires [`CaptureLayer`](crate::axum::CaptureLayer).
    Attempt,
}

impl Mode {
    /// Returns `transaction` or `attempt`, as the packages of all languages name the modes.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Transaction => "transaction",
            Self::Attempt => "attempt",
        }
    }
}
