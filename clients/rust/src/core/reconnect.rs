//! Retries the statements of an attempt, so that a known outcome outlasts a restart of the database.

use std::time::{Duration, Instant};

use sqlx::PgPool;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use super::drain::{describe, quote};
use crate::database::{Error, Key};

const LOG: &str = "pg_idempotency::owner";
const MAX_WAIT: Duration = Duration::from_secs(30);
const FIRST_PAUSE: Duration = Duration::from_millis(100);
const LONGEST_PAUSE: Duration = Duration::from_secs(1);

/// Retries `action` after a temporary failure other than a pool or lock timeout. The number of tries exceeds the pool's
/// size, because after a restart of the server, every idle connection fails once.
pub(crate) async fn reconnecting<T, F>(pool: &PgPool, action: impl Fn() -> F) -> Result<T, Error>
where
    F: Future<Output = Result<T, Error>>,
{
    let has_waited = |it: &Error| matches!(it.cause(), Some(sqlx::Error::PoolTimedOut)) || it.has_sqlstate("55P03");
    for _ in 0..=pool.size() {
        match action().await {
            Err(error @ Error::Unavailable(_)) if !has_waited(&error) => {}
            result => return result,
        }
    }
    action().await
}

/// One run's wait for the database. All statements that store its outcome share the limit.
pub(crate) struct Wait<'a> {
    pool: &'a PgPool,
    key: &'a Key,
    start: Instant,
    limit: Duration,
    may_retry: fn(&Error) -> bool,
    /// Dropped when the wait begins, which lets a route's response leave.
    client: Option<oneshot::Sender<()>>,
    has_begun: bool,
    pub has_expired: bool,
}

impl<'a> Wait<'a> {
    /// Waits only during an outage, for one lease, but at most `MAX_WAIT`, because the caller waits too.
    pub fn new(pool: &'a PgPool, key: &'a Key) -> Self {
        let (start, limit) = (Instant::now(), key.lease.min(MAX_WAIT));
        Self {
            pool,
            key,
            start,
            limit,
            may_retry: Error::is_outage,
            client: None,
            has_begun: false,
            has_expired: false,
        }
    }

    /// A route's wait delays no client, so it can be longer, and covers every temporary failure.
    #[cfg(feature = "axum")]
    pub fn in_background(self, limit: Duration, client: oneshot::Sender<()>) -> Self {
        Self { limit, client: Some(client), may_retry: |error| matches!(error, Error::Unavailable(_)), ..self }
    }

    /// Retries `action` until the limit, and then returns its last error. `outcome` is for the log.
    pub async fn run<T, F>(&mut self, outcome: &str, action: impl Fn() -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let mut pause = FIRST_PAUSE;
        let mut result = action().await;
        loop {
            let remaining = self.limit.saturating_sub(self.start.elapsed());
            let error = match result {
                Err(error) if (self.may_retry)(&error) && !self.pool.is_closed() => error,
                result => return result,
            };
            if remaining.is_zero() {
                self.has_expired = true;
                return Err(error);
            }
            self.begin(outcome);
            let retry = async {
                sleep(pause).await;
                action().await
            };
            let Ok(retried) = timeout(remaining, retry).await else {
                self.has_expired = true;
                return Err(error);
            };
            (result, pause) = (retried, LONGEST_PAUSE.min(pause * 2));
        }
    }

    /// Logs the outcome, from which an operator can reconcile the attempt if the process stops during the wait.
    fn begin(&mut self, outcome: &str) {
        if !std::mem::replace(&mut self.has_begun, true) {
            let (key, outcome) = (describe(self.key), quote(outcome));
            tracing::warn!(target: LOG, "waiting for the database to store an outcome: {key} outcome={outcome}");
            drop(self.client.take());
        }
    }
}
