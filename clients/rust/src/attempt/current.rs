//! The handler's view of its attempt.

use std::convert::Infallible;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use axum::extract::{FromRequestParts, OptionalFromRequestParts};
use axum::http::StatusCode;
use axum::http::request::Parts;

use crate::core::lease::Lease;
use crate::database::{Error, Mistake};
use crate::http::status;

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
    /// The client's key, as the database stores it in `request_key`.
    pub key: String,
    /// The idempotency key to send to the provider. It is the same on every run for this key.
    pub provider_key: String,
    /// Counts the claims of this key, from 1.
    pub number: i32,
    lease: Lease,
    may_have_acted: bool,
    withholds_refusals: bool,
    not_performed: Arc<AtomicBool>,
    provider_responded: Arc<AtomicBool>,
    withheld: Arc<OnceLock<StatusCode>>,
}

impl CurrentAttempt {
    pub(super) fn new(
        key: String,
        provider_key: String,
        number: i32,
        may_have_acted: bool,
        withholds_refusals: bool,
        lease: Lease,
    ) -> Self {
        let (not_performed, provider_responded, withheld) = Default::default();
        Self {
            key,
            provider_key,
            number,
            lease,
            may_have_acted,
            withholds_refusals,
            not_performed,
            provider_responded,
            withheld,
        }
    }

    /// Returns true if the outcome of an earlier run is unknown, so the provider may have acted. It is false on the
    /// first run, after [`not_performed`](Self::not_performed) in every earlier run, and after
    /// [`RunAgain`](crate::axum::Resolution::RunAgain).
    ///
    /// Such a run must find out what the earlier call did. **Its 4xx response, other than 408, makes the key `unknown`**
    /// and is replaced with 409 `outcome_unknown`, unless it calls [`provider_responded`](Self::provider_responded)
    /// or the contract has `"reconcile": false`. A 2xx or 3xx response is stored, so without a provider call it can
    /// hide the earlier one.
    ///
    /// In this example, a later run skips the quota check, because the server that an earlier run created may count
    /// against the quota. It sends the call again with the same provider key, which is safe only while the provider
    /// remembers the key. For payments, follow the manual's page `docs/payments.md` instead.
    ///
    /// ```
    /// # use axum::http::StatusCode;
    /// # async fn create_server(_: &str) -> Result<Option<String>, StatusCode> { Ok(None) }
    /// # async fn check_quota() -> Result<(), StatusCode> { Ok(()) }
    /// async fn provision(attempt: pg_idempotency::axum::CurrentAttempt) -> Result<String, StatusCode> {
    ///     if !attempt.may_have_acted() {
    ///         check_quota().await?;
    ///     }
    ///     let id = create_server(&attempt.provider_key).await?;
    ///     attempt.provider_responded();
    ///     id.ok_or(StatusCode::UNPROCESSABLE_ENTITY)
    /// }
    /// ```
    pub fn may_have_acted(&self) -> bool {
        self.may_have_acted
    }

    /// Declares that the response reports what the provider did with the provider key, such as a decline. Call it
    /// before the handler returns. It matters only if [`may_have_acted`](Self::may_have_acted) is true.
    pub fn provider_responded(&self) {
        self.provider_responded.store(true, Ordering::Relaxed);
    }

    /// Returns true if a response with this status must be replaced, and remembers that. A client takes a 4xx response
    /// as final, and pays again with a new key. The replacement itself passes.
    pub(super) fn withhold(&self, status: StatusCode) -> bool {
        self.withholds_refusals
            && status::is_rejection(status)
            && !self.provider_responded.load(Ordering::Relaxed)
            && self.withheld.set(status).is_ok()
    }

    pub(super) fn withheld(&self) -> Option<StatusCode> {
        self.withheld.get().copied()
    }

    /// Returns true if the lease was lost or has run out, or after `attempt_timeout`. Start no further provider calls
    /// then.
    pub fn lease_lost(&self) -> bool {
        self.lease.is_lost()
    }

    /// Declares that the handler has done nothing and will do nothing. When it has ended, the attempt is released, and
    /// the response is sent but not stored. The outcome of an [earlier run](Self::may_have_acted) stays unknown.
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
            Mistake::ROUTE_SETUP.error(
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
