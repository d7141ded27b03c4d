//! What the callback of `recover_attempts` receives and returns.

use std::fmt;
use std::time::SystemTime;

use axum::response::{IntoResponse, Response};
use futures_util::future::BoxFuture;
use sqlx::PgConnection;

use crate::core::recovery::Record;
use crate::database::{BoxError, Completion, Error, IntoCompletion, json};

/// An unknown attempt, for which [`recover_attempts`](crate::axum::recover_attempts) needs a [`Verdict`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct UnsettledAttempt {
    /// The user or tenant that the key belongs to.
    pub scope: String,
    /// The client's key.
    pub key: String,
    /// The idempotency key that the handler may have sent to the provider.
    pub provider_key: String,
    /// The request's method. `None` if the stored request is not an HTTP fingerprint.
    pub method: Option<String>,
    /// The request's path. `None` if the stored request is not an HTTP fingerprint.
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
    /// The request certainly had no effect, and the next retry runs the handler. It counts as `NotYet` until
    /// `attempt_timeout` has passed since the latest run began.
    RunAgain,
    /// It cannot be known yet. The key is unchanged, and the next call asks again.
    NotYet,
}

/// The response of a recovered key, and the application's missing rows.
pub struct Recovered {
    pub(super) response: Stored,
    pub(super) record: Option<Box<Record>>,
}

pub(super) enum Stored {
    Http(Box<Response>),
    Value(Completion<String>),
}

impl Recovered {
    /// **Only for a route in attempt mode**: [`attempt`](crate::attempt) cannot replay it, and needs
    /// [`value`](Self::value). The key counts as `failed` if its stored request is clearly not an HTTP fingerprint.
    /// `response` is a value that a handler could return, with a status of 200 to 599 and at most 8 MiB.
    pub fn new(response: impl IntoResponse) -> Self {
        Self { response: Stored::Http(Box::new(response.into_response())), record: None }
    }

    /// For the function [`attempt`](crate::attempt), also in a route that takes [`Keyed`](crate::axum::Keyed).
    /// `response` is what its `call` would have returned.
    ///
    /// # Errors
    ///
    /// [`Error::ResponseNotStored`] if it cannot be converted to JSON.
    pub fn value(response: impl IntoCompletion) -> Result<Self, Error> {
        Ok(Self { response: Stored::Value(json::encode_response(&response.into_completion())?), record: None })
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

/// Omits the response, because it may be logged.
impl fmt::Debug for Recovered {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Recovered").finish_non_exhaustive()
    }
}
