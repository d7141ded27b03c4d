//! The two modes of a route.

/// How a route is protected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// For a short handler whose effects are all writes on [`Tx`](crate::axum::Tx). They happen exactly once, and a
    /// failed request can be retried. Its locks are held until the response is complete.
    Transaction,
    /// For an existing handler, or one that calls another system or manages its own transactions. It runs unchanged and
    /// at most once, but after a crash or a 5xx response an operator must decide. Requires
    /// [`CaptureLayer`](crate::axum::CaptureLayer).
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
