//! The job that resolves the keys of an operation that have no outcome.

use std::panic::AssertUnwindSafe;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures_util::FutureExt;
use serde::Serialize;
use sqlx::postgres::PgRow;
use sqlx::{PgConnection, PgPool, Row};

use super::resolve::Decision;
use super::{Recovered, UnsettledAttempt, Verdict};
use crate::axum::config::DEFAULT_ATTEMPT_TIMEOUT;
use crate::error::BoxError;
use crate::key::Options;
use crate::running::{describe, quote};
use crate::transaction::{self, Transaction};
use crate::{Detail, Error, Key, sql};

/// Small, so that a row is still current when it is decided.
const PAGE_ROWS: u8 = 100;
const COLUMNS: &str = "scope, request_key, provider_key, expected_token::text, needs_decision, is_freed, \
    pg_catalog.jsonb_extract_path_text(request, 'method') AS method, \
    pg_catalog.jsonb_extract_path_text(request, 'path') AS path, \
    pg_catalog.date_part('epoch', created_at) AS created_at, pg_catalog.date_part('epoch', last_run_at) AS last_run_at";

/// The options of [`recover_attempts`].
#[derive(Clone, Debug)]
pub struct RecoveryOptions {
    attempt_timeout: Duration,
    calls: Options,
}

impl Default for RecoveryOptions {
    fn default() -> Self {
        Self { attempt_timeout: DEFAULT_ATTEMPT_TIMEOUT, calls: Options::default() }
    }
}

impl RecoveryOptions {
    /// Sets the longest [`attempt_timeout`](crate::axum::IdempotencyLayer::attempt_timeout) of the operation's routes.
    /// Default: 15 minutes.
    #[must_use]
    pub fn attempt_timeout(self, attempt_timeout: Duration) -> Self {
        Self { attempt_timeout, ..self }
    }

    /// Sets the schema of the extension or the SQL edition. Default: `idempotency`.
    #[must_use]
    pub fn schema(mut self, schema: impl Into<String>) -> Self {
        self.calls.schema = schema.into();
        self
    }
}

/// The number of keys with each result in one call of [`recover_attempts`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct RecoveryCounts {
    /// A response was stored.
    pub recovered: u64,
    /// The next retry runs the handler.
    pub run_again: u64,
    /// `decide` returned [`Verdict::NotYet`].
    pub not_yet: u64,
    /// The key was free, and its client did not return within the retention. A retry now gets status 410.
    pub abandoned: u64,
    /// A retry or another worker was faster, or has held the key for more than a second.
    pub raced: u64,
    /// `decide` or `record` failed or panicked, or the response could not be stored. The key is unchanged, and logged.
    pub failed: u64,
}

/// Resolves the keys of `operation` that have no outcome. Schedule it like the purge; workers may overlap.
///
/// It calls `decide` once for each key whose latest run began more than `older_than` ago and holds no lease. No
/// transaction or lock is open meanwhile. Give your provider calls a timeout, because keys are decided one at a time. A
/// freed key that was never unsettled is ended without `decide` after the operation's retention.
///
/// For a key of the function [`attempt`](crate::attempt), use [`Recovered::value`] instead of [`Recovered::new`].
///
/// `older_than` must exceed the routes' `attempt_timeout`. No age proves that a frozen handler has stopped, so make the
/// application's rows unique on the provider key. The role needs `operate` access; do not give that to the web role.
///
/// # Errors
///
/// | Error | Cause |
/// |---|---|
/// | [`Error::Configuration`] | `older_than` is too short, or the database is older than version 0.6.0 |
/// | [`Error::InTransaction`] | The task is inside `once`, `consume` or a handler that took `Tx` |
/// | [`Error::Scope`] or [`Error::Database`] | The role lacks `operate` access |
/// | [`Error::Unavailable`] | The connection was lost. The verdicts until then are committed |
///
/// # Example
///
/// ```
/// use std::time::Duration;
/// use axum::http::StatusCode;
/// use pg_idempotency::axum::{Recovered, RecoveryCounts, UnsettledAttempt, Verdict, recover_attempts};
/// # async fn find_charge(_: &str) -> std::io::Result<Option<String>> { Ok(None) }
///
/// async fn recover(pool: &sqlx::PgPool) -> Result<RecoveryCounts, pg_idempotency::Error> {
///     let decide = async |attempt: UnsettledAttempt| {
///         let Some(charge) = find_charge(&attempt.provider_key).await? else { return Ok(Verdict::RunAgain) };
///         let recovered = Recovered::new((StatusCode::CREATED, charge.clone()));
///         Ok(Verdict::Recovered(recovered.record(|tx| Box::pin(async move {
///             let insert = sqlx::query("INSERT INTO payments VALUES ($1, $2) ON CONFLICT DO NOTHING");
///             insert.bind(attempt.provider_key).bind(charge).execute(tx).await?;
///             Ok(())
///         }))))
///     };
///     recover_attempts(pool, "charge:v1", decide, Duration::from_secs(20 * 60), Default::default()).await
/// }
/// ```
pub async fn recover_attempts<F: Future<Output = Result<Verdict, BoxError>>>(
    pool: &PgPool,
    operation: &str,
    mut decide: impl FnMut(UnsettledAttempt) -> F,
    older_than: Duration,
    options: RecoveryOptions,
) -> Result<RecoveryCounts, Error> {
    if older_than <= options.attempt_timeout {
        return Err(Error::configuration(format!(
            "older_than ({older_than:?}) must exceed attempt_timeout ({:?}), or a running handler could be resolved; \
             increase it, or pass the routes' attempt_timeout in the options",
            options.attempt_timeout
        )));
    } else if sql::is_in_transaction() {
        return Err(Error::InTransaction(Detail::new(
            "recover_attempts() cannot run inside once(), consume() or a handler that takes Tx, because their locks \
             would be held while it asks the provider",
        )));
    }
    let (mut counts, mut after) = (RecoveryCounts::default(), None);
    loop {
        let page = list(pool, &options.calls, operation, older_than, after.as_ref()).await?;
        for row in &page {
            let (scope, name): (&str, &str) = (row.try_get("scope")?, row.try_get("request_key")?);
            let key = after.insert(Key { options: options.calls.clone(), ..Key::new(scope, operation, name) });
            match recover(pool, key, row, &mut decide, &mut counts).await {
                Ok(()) => {}
                Err(Setback::Raced) => counts.raced += 1,
                Err(Setback::Failed(cause)) => {
                    let cause = quote(&cause.to_string());
                    tracing::error!("could not recover an idempotency key: {} error={cause}", describe(key));
                    counts.failed += 1;
                }
                Err(Setback::Fatal(error)) => return Err(error),
            }
        }
        if page.len() < PAGE_ROWS.into() {
            return Ok(counts);
        }
    }
}

/// Why a key has not got its verdict.
enum Setback {
    Raced,
    Failed(BoxError),
    /// The other keys would fail too.
    Fatal(Error),
}

impl Setback {
    fn failed(error: Error) -> Self {
        Self::Failed(error.into())
    }

    /// Classifies an error of the crate's own statements.
    fn of(error: impl Into<Error>) -> Self {
        let error = error.into();
        let has_sqlstate = |code| error.cause().is_some_and(|cause| sql::has_sqlstate(cause, code));
        match error {
            Error::StaleAttempt(_) | Error::WrongState(_) => Self::Raced,
            _ if ["55P03", "40001", "40P01"].into_iter().any(has_sqlstate) => Self::Raced,
            _ if matches!(error, Error::Unavailable(_)) || has_sqlstate("42501") => Self::Fatal(error),
            _ => Self::Failed(error.into()),
        }
    }
}

async fn list(
    pool: &PgPool,
    options: &Options,
    operation: &str,
    older_than: Duration,
    after: Option<&Key>,
) -> Result<Vec<PgRow>, Error> {
    let statement = sql::select(options, COLUMNS, "find_recoverable_attempts", "$1, $2::interval, $3, $4, $5")
        .bind(operation)
        .bind(sql::interval(older_than))
        .bind(i32::from(PAGE_ROWS))
        .bind(after.map(|key| &key.scope))
        .bind(after.map(|key| &key.key));
    // A transaction keeps an unnamed statement on one connection of a pooler.
    let mut transaction = pool.begin().await?;
    let rows = statement.fetch_all(&mut *transaction).await.map_err(|error| {
        if !sql::is_not_installed(&error) {
            return error.into();
        }
        let message = format!(
            "recover_attempts needs version 0.6.0 or later of the database objects in schema \"{}\"; update them",
            options.schema
        );
        Error::Configuration(Detail::caused(message, error))
    });
    sql::end(transaction, rows).await
}

async fn recover<F: Future<Output = Result<Verdict, BoxError>>>(
    pool: &PgPool,
    key: &Key,
    row: &PgRow,
    decide: &mut impl FnMut(UnsettledAttempt) -> F,
    counts: &mut RecoveryCounts,
) -> Result<(), Setback> {
    let flag = |name| row.try_get::<bool, _>(name).map_err(Setback::of);
    let mut verdict = Verdict::RunAgain;
    if flag("needs_decision")? {
        let attempt = unsettled(key, row).map_err(Setback::of)?;
        verdict = guarded("decide", async { decide(attempt).await }).await?;
    }
    let (decision, record, count) = match verdict {
        Verdict::Recovered(Recovered { response, record }) => {
            let decision = response.into_decision().await.map_err(Setback::failed)?;
            (decision, record, &mut counts.recovered)
        }
        // Nothing has happened, and the client has not returned.
        Verdict::RunAgain if flag("is_freed")? => (Decision::Abandoned, None, &mut counts.abandoned),
        Verdict::RunAgain => (Decision::Retry, None, &mut counts.run_again),
        Verdict::NotYet => {
            counts.not_yet += 1;
            return Ok(());
        }
    };
    let statement = decision.statement(key, "recover_attempts", row.try_get("expected_token").map_err(Setback::of)?);
    let connection = transaction::acquire(pool).await.map_err(Setback::of)?;
    let mut transaction = Transaction::begin(connection, "BEGIN").await.map_err(Setback::of)?;
    let result = async {
        let verdict = without_long_wait(transaction.connection(), statement).await.map_err(Setback::of)?;
        if verdict.try_get("replayed").map_err(Setback::of)? {
            return Err(Setback::Raced);
        }
        if let Some(record) = record {
            transaction.forbid_commit().await.map_err(Setback::of)?;
            guarded("record", async { record(transaction.connection()).await }).await?;
            transaction.allow_commit().await.map_err(Setback::failed)?;
        }
        transaction.check().await.map_err(Setback::failed)
    }
    .await;
    if result.is_err() {
        transaction.roll_back().await;
        return result;
    }
    transaction.commit().await.map_err(Setback::of)?;
    *count += 1;
    Ok(())
}

/// A worker that hangs in `record` holds its key's lock, which must not keep other workers from the remaining keys.
async fn without_long_wait(connection: &mut PgConnection, statement: sql::Statement) -> sqlx::Result<PgRow> {
    let set = |value| sqlx::query("SELECT pg_catalog.set_config('lock_timeout', $1, true)").bind(value);
    let usual: String = sqlx::query_scalar("SHOW lock_timeout").fetch_one(&mut *connection).await?;
    set("1s").execute(&mut *connection).await?;
    let row = statement.fetch_one(&mut *connection).await?;
    set(&usual).execute(connection).await?;
    Ok(row)
}

/// Runs the application's code, whose panic must not starve the other keys.
async fn guarded<T>(name: &str, work: impl Future<Output = Result<T, BoxError>>) -> Result<T, Setback> {
    let result = AssertUnwindSafe(work).catch_unwind().await;
    result.unwrap_or_else(|_| Err(format!("{name} panicked").into())).map_err(Setback::Failed)
}

fn unsettled(key: &Key, row: &PgRow) -> sqlx::Result<UnsettledAttempt> {
    let time = |name| -> sqlx::Result<SystemTime> {
        Ok(UNIX_EPOCH + Duration::try_from_secs_f64(row.try_get(name)?).unwrap_or_default())
    };
    Ok(UnsettledAttempt {
        scope: key.scope.clone(),
        key: key.key.clone(),
        provider_key: row.try_get("provider_key")?,
        method: row.try_get("method")?,
        path: row.try_get("path")?,
        created_at: time("created_at")?,
        last_run_at: time("last_run_at")?,
    })
}
