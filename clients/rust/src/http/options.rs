//! A layer's options and their defaults.

use std::collections::HashSet;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use axum::body::Bytes;
use axum::extract::MatchedPath;
use axum::http::request::Parts;
use axum::http::{Response, StatusCode};
use sqlx::PgPool;

use super::events::OutcomeCallback;
use super::fingerprint::Secret;
use super::key::KeySource;
use super::mode::Mode;
use super::scope::Scope;
use crate::database::{DEFAULT_LEASE, DerivedPool, Error, Key, Mistake, Options, checks};

pub(crate) const DEFAULT_OPERATION: &str = "http:v1";
pub(crate) const DEFAULT_ATTEMPT_TIMEOUT: Duration = Duration::from_secs(15 * 60);
pub(crate) const DEFAULT_MAX_REQUEST_BYTES: usize = 16 << 20;
pub(crate) const DEFAULT_MAX_RESPONSE_BYTES: usize = 8 << 20;

type FailureTest = dyn Fn(&Response<Bytes>) -> bool + Send + Sync;

#[derive(Clone)]
pub(crate) struct Config {
    pub pool: PgPool,
    pub scope: Arc<dyn Fn(&Parts) -> Scope + Send + Sync>,
    pub mode: Mode,
    pub key_source: KeySource,
    pub operation: String,
    pub options: Options,
    pub required: bool,
    pub failure_test: Option<Arc<FailureTest>>,
    pub on_outcome: Option<Arc<OutcomeCallback>>,
    pub store_body: bool,
    pub fingerprint_secret: Option<Secret>,
    pub max_request_bytes: usize,
    pub max_response_bytes: usize,
    pub scope_setting: Option<String>,
    pub rollback_client_errors: Option<bool>,
    pub response_timeout: Duration,
    pub isolation_level: Option<IsolationLevel>,
    pub unused_transaction: UnusedTransaction,
    pub lease: Duration,
    pub attempt_timeout: Duration,
    pub attempt_pool: Option<PgPool>,
    pub derived_pool: DerivedPool,
    /// The names of the options that the application has set, even if to their defaults.
    pub explicit: HashSet<&'static str>,
    /// True from a claim that a read-only server has rejected until one that acquires its key.
    pub has_rejected_claim: Arc<AtomicBool>,
    /// The warnings that have been logged, with their routes.
    pub warned: Arc<Mutex<HashSet<(String, String)>>>,
}

impl Config {
    pub fn new(pool: PgPool, scope: impl Fn(&Parts) -> Scope + Send + Sync + 'static) -> Self {
        Self {
            pool,
            scope: Arc::new(scope),
            // Never used: a layer cannot wrap a route until its mode is set.
            mode: Mode::Transaction,
            key_source: KeySource::default(),
            operation: DEFAULT_OPERATION.into(),
            options: Options { wait_timeout: Some(Duration::ZERO), ..Options::default() },
            required: false,
            rollback_client_errors: None,
            max_request_bytes: DEFAULT_MAX_REQUEST_BYTES,
            max_response_bytes: DEFAULT_MAX_RESPONSE_BYTES,
            response_timeout: Duration::from_secs(60),
            scope_setting: None,
            isolation_level: None,
            unused_transaction: UnusedTransaction::Warn,
            failure_test: None,
            on_outcome: None,
            store_body: true,
            fingerprint_secret: None,
            lease: DEFAULT_LEASE,
            attempt_timeout: DEFAULT_ATTEMPT_TIMEOUT,
            attempt_pool: None,
            derived_pool: DerivedPool::default(),
            explicit: HashSet::new(),
            has_rejected_claim: Arc::default(),
            warned: Arc::default(),
        }
    }

    /// Rejects the values that cannot work.
    pub fn check(&self) -> Result<(), Error> {
        checks::key_header(&self.key_source.header)?;
        checks::operation(&self.operation)?;
        checks::schema(&self.options.schema)?;
        self.scope_setting.as_deref().map_or(Ok(()), checks::scope_setting)?;
        checks::lease(self.lease)?;
        checks::limit("max_request_bytes", self.max_request_bytes)?;
        checks::limit("max_response_bytes", self.max_response_bytes)?;
        checks::limit("response_timeout", self.response_timeout)?;
        checks::limit("attempt_timeout", self.attempt_timeout)
    }

    /// Returns false if the 410 marker is stored in place of a response with this status.
    pub fn stores_body(&self, key: &Key, status: StatusCode) -> bool {
        // A validation error can quote the request's password, or whatever the secret protects.
        let may_quote = matches!(status, StatusCode::BAD_REQUEST | StatusCode::UNPROCESSABLE_ENTITY);
        self.store_body && !(may_quote && (key.has_password || self.fingerprint_secret.is_some()))
    }

    /// Logs the message once per route.
    pub fn warn(&self, route: Option<&MatchedPath>, mistake: Mistake, message: &str) {
        let route = route.map_or("", MatchedPath::as_str);
        if self.warned.lock().unwrap_or_else(PoisonError::into_inner).insert((message.into(), route.into())) {
            tracing::warn!(route, "{}", mistake.explain(message));
        }
    }
}

/// The isolation level of a request's transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IsolationLevel {
    /// `READ COMMITTED`.
    ReadCommitted,
    /// `REPEATABLE READ`.
    RepeatableRead,
    /// `SERIALIZABLE`.
    Serializable,
}

/// What happens when a request with a key succeeds although its handler did not use [`Tx`](crate::axum::Tx).
///
/// Writes on other connections are not protected. If the handler does not even take `Tx`, no key is reserved, and a
/// retry runs the handler again. The same holds for a key that [`Scope::UNPROTECTED`] ignores.
///
/// ```
/// # use pg_idempotency::axum::{IdempotencyLayer, UnusedTransaction};
/// # fn configure(layer: IdempotencyLayer) {
/// let layer = layer.unused_transaction(if cfg!(test) { UnusedTransaction::Error } else { UnusedTransaction::Warn });
/// # }
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnusedTransaction {
    /// Logs a warning, once per route.
    Warn,
    /// Rolls back and responds with status 500. Use this in tests.
    Error,
    /// Does nothing.
    Ignore,
}
