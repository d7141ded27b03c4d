//! The recovery job, which reconciles an operation's unknown attempts.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde::Serialize;
use sqlx::postgres::PgRow;
use sqlx::{PgPool, Row};

use super::resolve::decision_for;
use super::verdict::{Recovered, Stored, UnsettledAttempt, Verdict};
use crate::core::drain::{describe, quote};
use crate::core::recovery::{self, Decision, NoVerdict, PAGE_ROWS, list, try_call};
use crate::database::{BoxError, Error, Key, Options, checks, transaction};
use crate::http::options::DEFAULT_ATTEMPT_TIMEOUT;

/// The options of [`recover_attempts`].
#[derive(Clone, Debug)]
#[must_use]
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
    /// Until it has passed since a key's latest run began, [`Verdict::RunAgain`] counts as [`Verdict::NotYet`].
    /// It must be at least 1 millisecond. Default: 15 minutes.
    pub fn attempt_timeout(self, attempt_timeout: Duration) -> Self {
        Self { attempt_timeout, ..self }
    }

    /// Sets the schema of the extension or the SQL edition. Default: `idempotency`.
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
    /// `decide` returned [`Verdict::NotYet`], or returned [`Verdict::RunAgain`] before `attempt_timeout` had passed.
    pub not_yet: u64,
    /// The attempt was released, and its client did not return within the retention. A retry now gets status 410.
    pub abandoned: u64,
    /// A retry or another worker was faster, or has held the key for more than a second.
    pub raced: u64,
    /// `decide` or `record` failed or panicked, or the response could not be stored. The key is unchanged, and logged.
    pub failed: u64,
    /// The latest run began less than `older_than` ago, so the key was skipped.
    pub too_recent: u64,
}

/// Reconciles the attempts of `operation` whose outcome is unknown. Schedule it like the purge; workers may overlap.
///
/// It calls `decide` once for each key whose latest run began more than `older_than` ago and holds no lease. No
/// transaction or lock is open meanwhile. Give your provider calls a timeout, because keys are decided one at a time.
///
/// If no client retries a released attempt within the operation's retention, the job abandons the attempt. It skips
/// `decide` if the attempt's outcome was never unknown.
///
/// For a key of the function [`attempt`](crate::attempt), use [`Recovered::value`] instead of [`Recovered::new`].
///
/// `older_than` may be zero. Until the routes' `attempt_timeout` has passed, the run may still be working, so
/// [`Verdict::RunAgain`] counts as [`Verdict::NotYet`]. [`Verdict::Recovered`] applies at once: return a failure only
/// after you have made sure that the run can no longer succeed, for example by canceling the payment at the provider.
/// No age proves that a frozen handler has stopped, so make the application's rows unique on the provider key.
///
/// The role needs `operate` access; do not give that to the web role.
///
/// # Errors
///
/// | Error | Cause |
/// |---|---|
/// | [`Error::Configuration`] | The operation or an option is invalid, or the installation is missing or too old |
/// | [`Error::InTransaction`] | The task is inside `once`, `consume` or a handler that took `Tx` |
/// | [`Error::Scope`] or [`Error::Database`] | The role lacks `operate` access |
/// | [`Error::Unavailable`] | The connection was lost. The verdicts until then are committed |
///
/// # Example
///
/// The handler has committed the ID of the provider's payment before confirming it. This job records only the payments
/// that succeeded. The manual's page `docs/payments.md` has the complete recipe, which also cancels the others.
///
/// ```
/// use std::time::Duration;
/// use axum::http::StatusCode;
/// use pg_idempotency::axum::{Recovered, RecoveryCounts, UnsettledAttempt, Verdict, recover_attempts};
/// # async fn has_succeeded(_: &str) -> std::io::Result<bool> { Ok(false) }
///
/// async fn recover(pool: &sqlx::PgPool) -> Result<RecoveryCounts, pg_idempotency::Error> {
///     let decide = async |attempt: UnsettledAttempt| {
///         let select = sqlx::query_scalar::<_, String>("SELECT payment_id FROM payments WHERE provider_key = $1");
///         let Some(id) = select.bind(&attempt.provider_key).fetch_optional(pool).await? else {
///             return Ok(Verdict::NotYet);
///         };
///         if !has_succeeded(&id).await? {
///             return Ok(Verdict::NotYet);
///         }
///         let recovered = Recovered::new((StatusCode::CREATED, id.clone()));
///         Ok(Verdict::Recovered(recovered.record(|tx| Box::pin(async move {
///             sqlx::query("UPDATE payments SET state = 'paid' WHERE payment_id = $1").bind(id).execute(tx).await?;
///             Ok(())
///         }))))
///     };
///     recover_attempts(pool, "charge:v1", decide, Duration::from_secs(60), Default::default()).await
/// }
/// ```
pub async fn recover_attempts<F: Future<Output = Result<Verdict, BoxError>>>(
    pool: &PgPool,
    operation: &str,
    mut decide: impl FnMut(UnsettledAttempt) -> F,
    older_than: Duration,
    options: RecoveryOptions,
) -> Result<RecoveryCounts, Error> {
    transaction::require_no_transaction("recover_attempts", "their locks would be held while it asks the provider")?;
    checks::operation(operation)?;
    checks::schema(&options.calls.schema)?;
    checks::recovery_timeout(options.attempt_timeout)?;
    let (mut counts, mut after) = (RecoveryCounts::default(), None);
    loop {
        let page = list(pool, &options.calls, operation, after.as_ref()).await?;
        for row in &page {
            let (scope, name): (&str, &str) = (row.try_get("scope")?, row.try_get("request_key")?);
            let key = after.insert(Key { options: options.calls.clone(), ..Key::new(scope, operation, name) });
            // The age is that of the listing, because for `RunAgain` the run must have ended before `decide` is called.
            let age: f64 = row.try_get("age")?;
            if age < older_than.as_secs_f64() {
                counts.too_recent += 1;
                continue;
            }
            let may_be_running = age < options.attempt_timeout.as_secs_f64();
            match recover(pool, key, row, may_be_running, &mut decide, &mut counts).await {
                Ok(()) => {}
                Err(NoVerdict::Raced) => counts.raced += 1,
                Err(NoVerdict::Failed(cause)) => {
                    let message = format!("could not reconcile an attempt: {}", describe(key));
                    let cause = quote(&cause.to_string());
                    tracing::error!("{message} error={cause}");
                    counts.failed += 1;
                }
                Err(NoVerdict::Fatal(error)) => return Err(error),
            }
        }
        if page.len() < PAGE_ROWS.into() {
            return Ok(counts);
        }
    }
}

/// Asks `decide` about one listed attempt, commits the verdict, and increments its count.
async fn recover<F: Future<Output = Result<Verdict, BoxError>>>(
    pool: &PgPool,
    key: &Key,
    row: &PgRow,
    may_be_running: bool,
    decide: &mut impl FnMut(UnsettledAttempt) -> F,
    counts: &mut RecoveryCounts,
) -> Result<(), NoVerdict> {
    // `needs_decision` is false if the outcome was never unknown, so `decide` has nothing to find out.
    let mut verdict = Verdict::RunAgain;
    if row.try_get("needs_decision")? {
        if recovery::is_taken(pool, key).await? {
            return Err(NoVerdict::Raced);
        }
        let attempt = to_attempt(key, row)?;
        verdict = match try_call("decide", async { decide(attempt).await }).await? {
            Verdict::RunAgain if may_be_running => Verdict::NotYet,
            verdict => verdict,
        };
    }
    let (decision, record, count) = match verdict {
        Verdict::Recovered(Recovered { response: Stored::Value(value), record }) => {
            (Decision::Completed(value), record, &mut counts.recovered)
        }
        Verdict::Recovered(_) if row.try_get("is_not_http")? => {
            return Err(NoVerdict::Failed("attempt() cannot replay Recovered::new; use Recovered::value".into()));
        }
        Verdict::Recovered(Recovered { response: Stored::Http(response), record }) => {
            let decision = decision_for(*response).await.map_err(|error| NoVerdict::Failed(error.into()))?;
            (decision, record, &mut counts.recovered)
        }
        // Nothing has happened, and the client has not returned.
        Verdict::RunAgain if row.try_get("is_freed")? => (Decision::Abandoned, None, &mut counts.abandoned),
        Verdict::RunAgain => (Decision::Retry, None, &mut counts.run_again),
        Verdict::NotYet => {
            counts.not_yet += 1;
            return Ok(());
        }
    };
    recovery::commit_verdict(pool, key, row, decision, record).await?;
    *count += 1;
    Ok(())
}

/// Converts a listed row to the argument of `decide`.
fn to_attempt(key: &Key, row: &PgRow) -> sqlx::Result<UnsettledAttempt> {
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
