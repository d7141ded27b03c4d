//! What the callback of `recover_attempts` receives and returns.

use std::fmt;
use std::time::SystemTime;

use axum::response::{IntoResponse, Response};
use futures_util::future::BoxFuture;
use sqlx::PgConnection;

use crate::error::BoxError;

type Record = dyn FnOnce(&mut PgConnection) -> BoxFuture<'_, Result<(), BoxError>> + Send;

/// A key without an outcome, for which [`recover_attempts`](super::recover_attempts) needs a [`Verdict`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct UnsettledAttempt {
    /// The user or tenant that owns the key.
    pub scope: String,
    /// The client's key.
    pub key: String,
    /// The idempotency key that the handler may have sent to the provider.
    pub provider_key: String,
    /// The request's method. `None` if the attempt is not a route's.
    pub method: Option<String>,
    /// The request's path. `None` if the attempt is not a route's.
    pub path: Option<String>,
    /// When the first run began, by the database's clock.
    pub created_at: SystemTime,
    /// When the latest run began, by the database's clock.
    pub last_run_at: SystemTime,
}

/// What happened to an [`UnsettledAttempt`].
#[derive(Debug)]
pub enum Verdict {
    /// The request took effect or failed permanently, and retries receive this response.
    Recovered(Recovered),
    /// The request certainly had no effect, and the next retry runs the handler.
    RunAgain,
    /// It cannot be known yet. The key is unchanged, and the next call asks again.
    NotYet,
}

/// The response of a recovered key, and the application's missing rows.
pub struct Recovered {
    pub(super) response: Box<Response>,
    pub(super) record: Option<Box<Record>>,
}

impl Recovered {
    /// `response` is a value that a handler could return, with a status of 200 to 599 and at most 8 MiB.
    pub fn new(response: impl IntoResponse) -> Self {
        Self { response: Box::new(response.into_response()), record: None }
    }

    /// Runs `record` after the verdict, in its transaction, unless a retry or another worker was faster. If it fails or
    /// panics, the verdict rolls back. It must not send `COMMIT` or `ROLLBACK`.
    #[must_use]
    pub fn record(
        self,
        record: impl FnOnce(&mut PgConnection) -> BoxFuture<'_, Result<(), BoxError>> + Send + 'static,
    ) -> Self {
        Self { record: Some(Box::new(record)), ..self }
    }
}

/// Omits the body, because it may be logged.
impl fmt::Debug for Recovered {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Recovered").field("status", &self.response.status()).finish_non_exhaustive()
    }
}
