//! What a callback returns, and what the caller receives.

use serde::Serialize;
use serde::de::DeserializeOwned;

/// A finished request.
///
/// With the feature `axum`, a handler can return it: it becomes a JSON response with its status, and with the header
/// `Idempotent-Replayed` on a replay.
///
/// ```
/// fn describe(outcome: pg_idempotency::Outcome<i64>) -> String {
///     format!("order {}{}", outcome.response, if outcome.replayed { " (replayed)" } else { "" })
/// }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Outcome<T> {
    /// The response. It is decoded from JSON on the first call too, so that a replay cannot differ from it.
    pub response: T,
    /// True if the response came from an existing record, and the callback did not run.
    pub replayed: bool,
    /// True if the response is a stored refusal.
    pub refused: bool,
    /// The stored HTTP status.
    pub http_status: u16,
}

/// Return this from a callback, instead of a plain response, to set the status or to store a refusal.
///
/// ```
/// use pg_idempotency::{Completion, Error, Key, Outcome, once};
///
/// async fn reserve_seat(pool: &sqlx::PgPool, user: i64, key: &str, seat: i32) -> Result<Outcome<bool>, Error> {
///     once(pool, Key::new(user, "seat:v1", key), &seat, async |tx| {
///         let update = sqlx::query("UPDATE seats SET holder = $1 WHERE id = $2 AND holder IS NULL");
///         let taken = update.bind(user).bind(seat).execute(tx).await?.rows_affected() == 1;
///         Ok(if taken { Completion::new(true).http_status(201) } else { Completion::refused(false) })
///     })
///     .await
/// }
/// ```
#[derive(Clone, Debug)]
pub struct Completion<T> {
    pub(crate) response: T,
    pub(crate) refused: bool,
    pub(crate) http_status: u16,
}

impl<T> Completion<T> {
    /// A successful response, with status 200.
    pub fn new(response: T) -> Self {
        Self { response, refused: false, http_status: 200 }
    }

    /// A business failure that is stored and replayed, with status 422. The callback's writes commit with it.
    pub fn refused(response: T) -> Self {
        Self { response, refused: true, http_status: 422 }
    }

    /// Sets the status, from 100 to 599.
    #[must_use]
    pub fn http_status(self, http_status: u16) -> Self {
        Self { http_status, ..self }
    }
}

/// What a callback may return: a [`Completion`], or any value that serde can convert to JSON and back.
pub trait IntoCompletion {
    /// The type of [`Outcome::response`].
    type Response: Serialize + DeserializeOwned;

    /// Wraps a plain response in [`Completion::new`].
    fn into_completion(self) -> Completion<Self::Response>;
}

impl<T: Serialize + DeserializeOwned> IntoCompletion for T {
    type Response = T;

    fn into_completion(self) -> Completion<T> {
        Completion::new(self)
    }
}

impl<T: Serialize + DeserializeOwned> IntoCompletion for Completion<T> {
    type Response = T;

    fn into_completion(self) -> Self {
        self
    }
}
