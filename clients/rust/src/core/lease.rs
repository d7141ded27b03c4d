//! What the owner of an attempt does in the database, for `attempt` and for routes in attempt mode.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use sqlx::postgres::PgRow;
use sqlx::{PgPool, Row};
use tokio::sync::Notify;

use crate::running::Running;
use crate::sql::{self, Statement};
use crate::{Error, Key};

/// The start and the length of the last confirmed lease, or `None` once the attempt is lost.
#[derive(Clone, Debug, Default)]
pub(crate) struct Lease(Arc<Mutex<Option<(Instant, Duration)>>>);

impl Lease {
    /// `sent` is the time before the statement was sent, so that the lease ends here no later than in the database.
    pub fn confirm(&self, sent: Instant, length: Duration) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some((sent, length));
    }

    pub fn lose(&self) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = None;
    }

    /// Also true if no renewal has succeeded in time, as when it waits for a connection.
    pub fn is_lost(&self) -> bool {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).is_none_or(|(sent, length)| sent.elapsed() >= length)
    }
}

/// Where a failed run has left its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Failed {
    /// A retry will run again, because the operation is repeatable.
    Released,
    /// The key is unknown, or the failure was not recorded.
    Unknown,
}

pub(crate) struct Owner {
    pub pool: PgPool,
    pub key: Key,
    pub token: String,
    pub lease: Lease,
    /// If false, each statement gets a transaction, which keeps an unnamed statement on one connection of a pooler.
    autocommit: bool,
    pub running: Running,
    /// True unless all earlier runs of the key are known to be settled.
    may_have_acted: AtomicBool,
    /// True if the functions of version 0.6.0 cannot be called.
    is_legacy: AtomicBool,
}

impl Owner {
    /// Registers a run that is about to claim its key.
    pub fn new(pool: PgPool, key: Key, token: String, autocommit: bool) -> Self {
        let (running, (lease, may_have_acted, is_legacy)) = (Running::new(&key), Default::default());
        Self { pool, key, token, lease, autocommit, running, may_have_acted, is_legacy }
    }

    /// Reads the row with which `begin_attempt`, sent at `sent`, has acquired the key.
    pub fn acquired(&mut self, row: &PgRow, sent: Instant) -> Result<(), Error> {
        self.lease.confirm(sent, self.key.lease);
        self.token = row.try_get("token")?;
        self.is_legacy = AtomicBool::new(row.try_get("is_legacy")?);
        self.may_have_acted = AtomicBool::new(row.try_get::<i32, _>("attempt")? > 1);
        Ok(())
    }

    /// Returns true if an earlier run of the key is unsettled. The first run needs no statement.
    pub async fn may_have_acted(&self) -> Result<bool, Error> {
        let ask = || sql::call(&self.key, "may_have_acted", "attempt_may_have_acted", "$4::uuid").bind(&self.token);
        if self.may_have_acted.load(Relaxed)
            && let Some(row) = self.run_unless_legacy(ask).await?
        {
            self.may_have_acted.store(row.try_get(0)?, Relaxed);
        }
        Ok(self.may_have_acted.load(Relaxed))
    }

    pub fn is_legacy(&self) -> bool {
        self.is_legacy.load(Relaxed)
    }

    /// Runs `work`, and then waits for a running renewal, which holds a lock on the record.
    pub async fn renewing<T>(&self, work: impl Future<Output = T>) -> T {
        let done = Notify::new();
        let renewals = async {
            // The lease survives one failed renewal.
            while tokio::time::timeout(self.key.lease / 3, done.notified()).await.is_err() {
                let sent = Instant::now();
                match self.run(|| self.call("renew_attempt", "$5::interval").bind(sql::interval(self.key.lease))).await
                {
                    Ok(row) if matches!(sql::state(&row), Ok("acquired")) => self.lease.confirm(sent, self.key.lease),
                    Ok(_) => self.lease.lose(),
                    Err(error) => tracing::warn!(error = &error as &dyn std::error::Error, "could not renew the lease"),
                }
            }
        };
        let work = async {
            let result = work.await;
            done.notify_one();
            result
        };
        futures_util::future::join(work, renewals).await.0
    }

    /// Ends a run that has done nothing. Returns false if that fails; the lease then expires, which is also safe.
    pub async fn release(&self, note: &str) -> bool {
        let released = self.end("release_attempt", note).await.inspect_err(log_not_ended).is_ok();
        if released {
            self.running.set_open(false);
            if self.may_have_acted.load(Relaxed) {
                self.running.warn("this run did nothing, but an earlier run is unsettled");
            }
        }
        released
    }

    /// Ends a run that may have acted, without a response. If that fails, the lease expires, which is also safe.
    pub async fn fail(&self, note: &str) -> Failed {
        let state = async {
            if let Some(row) = self.run_unless_legacy(|| self.call("fail_attempt", "$5").bind(note)).await? {
                return Ok(row.try_get("state")?);
            }
            match self.end("retry_attempt", note).await {
                // The operation is not repeatable.
                Err(Error::WrongState(_)) => self.end("mark_attempt_unknown", note).await,
                result => result,
            }
        };
        self.failed(&state.await.inspect_err(log_not_ended).unwrap_or_default(), note)
    }

    /// Like `fail`, but even a repeatable operation does not run again.
    #[cfg(feature = "axum")]
    pub async fn mark_unknown(&self, note: &str) -> Result<(), Error> {
        self.running.warn(note);
        self.end("mark_attempt_unknown", note).await.map(drop).inspect_err(log_not_ended)
    }

    /// Fails the run if the contract calls the status transient. Storing the response would reveal that too, but as an
    /// error in the server's log.
    pub async fn fail_if_transient(&self, status: u16) -> Result<Option<Failed>, Error> {
        if !(400..600).contains(&status) {
            return Ok(None);
        }
        let note = transient_note(status);
        let fail = || self.call("fail_attempt", "$5, $6").bind(&note).bind(i32::from(status));
        let Some(row) = self.run_unless_legacy(fail).await? else { return Ok(None) };
        Ok(row.try_get::<Option<&str>, _>("state")?.map(|state| self.failed(state, &note)))
    }

    fn failed(&self, state: &str, note: &str) -> Failed {
        // The confirmation of a commit was lost, or another run has ended the key.
        if !matches!(state, "completed" | "refused" | "abandoned") {
            self.running.warn(note);
        }
        self.running.set_open(false);
        if state == "released" { Failed::Released } else { Failed::Unknown }
    }

    /// Returns the new state.
    pub async fn end(&self, function: &str, note: &str) -> Result<String, Error> {
        Ok(self.run(|| self.call(function, "$5").bind(note)).await?.try_get("state")?)
    }

    /// Commits one statement. The token makes it safe to send it again.
    pub async fn run(&self, statement: impl Fn() -> Statement) -> Result<PgRow, Error> {
        reconnecting(&self.pool, || self.run_once(statement())).await
    }

    /// Runs a function of version 0.6.0, or returns `None`.
    async fn run_unless_legacy(&self, statement: impl Fn() -> Statement) -> Result<Option<PgRow>, Error> {
        if self.is_legacy() {
            return Ok(None);
        }
        match self.run(statement).await {
            // After an update, a session that has loaded the older library sees the function but cannot call it.
            Err(error) if error.cause().is_some_and(|cause| sql::has_sqlstate(cause, sql::UNDEFINED_FUNCTION)) => {
                self.is_legacy.store(true, Relaxed);
                Ok(None)
            }
            result => result.map(Some),
        }
    }

    async fn run_once(&self, statement: Statement) -> Result<PgRow, Error> {
        if self.autocommit {
            return sql::first_call(&mut *self.pool.acquire().await?, &self.key.options, statement).await;
        }
        let mut transaction = self.pool.begin().await?;
        let result = statement.fetch_one(&mut *transaction).await.map_err(Error::from);
        sql::end(transaction, result).await
    }

    fn call(&self, function: &str, argument: &str) -> Statement {
        sql::call(&self.key, "state", function, &format!("$4::uuid, {argument}")).bind(&self.token)
    }
}

pub(crate) fn transient_note(status: u16) -> String {
    format!("the status {status} is transient")
}

fn log_not_ended(error: &Error) {
    tracing::debug!(error = error as &dyn std::error::Error, "could not end the attempt");
}

/// Retries after a temporary failure. After a restart of the server, every idle connection of the pool fails once.
pub(crate) async fn reconnecting<T, F>(pool: &PgPool, action: impl Fn() -> F) -> Result<T, Error>
where
    F: Future<Output = Result<T, Error>>,
{
    for _ in 0..=pool.size() {
        match action().await {
            Err(error @ Error::Unavailable(_)) if !has_waited(&error) => {}
            result => return result,
        }
    }
    action().await
}

fn has_waited(error: &Error) -> bool {
    error.cause().is_some_and(|cause| matches!(cause, sqlx::Error::PoolTimedOut) || sql::has_sqlstate(cause, "55P03"))
}
