//! The handler's view of its attempt.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::extract::{FromRequestParts, OptionalFromRequestParts};
use axum::http::request::Parts;

use crate::Error;
use crate::owner::Lease;

/// Extracts the attempt of a request in [attempt mode](crate::axum::Mode::Attempt).
///
/// A request without a key has no attempt, and gets status 500. Unless the layer has `required(true)`, take
/// `Option<CurrentAttempt>`.
///
/// ```
/// use axum::{extract::State, http::StatusCode};
/// use pg_idempotency::axum::CurrentAttempt;
/// # async fn charge(_: &str) -> std::io::Result<String> { Ok(String::new()) }
///
/// /// If the route's operation is repeatable, this can run again, so the row is unique for the provider's charge.
/// async fn pay(State(pool): State<sqlx::PgPool>, attempt: CurrentAttempt) -> Result<String, StatusCode> {
///     let id = charge(&attempt.provider_key).await.map_err(|_| StatusCode::BAD_GATEWAY)?;
///     let insert = sqlx::query("INSERT INTO payments (charge) VALUES ($1) ON CONFLICT DO NOTHING").bind(&id);
///     insert.execute(&pool).await.map_err(|_| StatusCode::INTERNAL_SERVER_ERROR)?;
///     Ok(id)
/// }
/// ```
#[derive(Clone, Debug)]
pub struct CurrentAttempt {
    /// The idempotency key to send to the provider. It is the same on every run for this key.
    pub provider_key: String,
    /// Counts the claims of this key, from 1.
    pub number: i32,
    lease: Lease,
    not_performed: Arc<AtomicBool>,
}

impl CurrentAttempt {
    pub(super) fn new(provider_key: String, number: i32, lease: Lease) -> Self {
        Self { provider_key, number, lease, not_performed: Arc::default() }
    }

    /// Returns true if the lease was lost or has run out, or after `attempt_timeout`. Start no further provider calls
    /// then.
    pub fn lease_lost(&self) -> bool {
        self.lease.is_lost()
    }

    /// Declares that the handler has done nothing and will do nothing. When it has ended, the key is freed, and its
    /// response is sent but not stored.
    ///
    /// ```
    /// # use axum::http::StatusCode;
    /// async fn pay(attempt: pg_idempotency::axum::CurrentAttempt) -> StatusCode {
    ///     attempt.not_performed();
    ///     StatusCode::TOO_MANY_REQUESTS
    /// }
    /// ```
    pub fn not_performed(&self) {
        self.not_performed.store(true, Ordering::Relaxed);
    }

    pub(super) fn is_not_performed(&self) -> bool {
        self.not_performed.load(Ordering::Relaxed)
    }
}

impl<S: Sync> FromRequestParts<S> for CurrentAttempt {
    type Rejection = Error;

    async fn from_request_parts(request: &mut Parts, _: &S) -> Result<Self, Error> {
        request.extensions.get().cloned().ok_or_else(|| {
            Error::configuration(
                "the handler takes CurrentAttempt, but the request has no attempt; set Mode::Attempt and \
                 required(true) on its IdempotencyLayer, or take Option<CurrentAttempt>",
            )
        })
    }
}

impl<S: Sync> OptionalFromRequestParts<S> for CurrentAttempt {
    type Rejection = Infallible;

    async fn from_request_parts(request: &mut Parts, _: &S) -> Result<Option<Self>, Infallible> {
        Ok(request.extensions.get().cloned())
    }
}
