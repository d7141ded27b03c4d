//! Work outside the database: calls to a provider.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Instant;

use serde::Serialize;
use serde::de::DeserializeOwned;
use sqlx::{Connection, PgConnection, PgPool, Row};
use tracing::Instrument;

use super::lease::{Ending, Lease, Worker};
use super::reconnect::{Wait, acquire_writable, reconnecting};
use crate::database::statements::{self, OUTCOME};
use crate::database::transaction::{self, Transaction};
use crate::database::{BoxError, Completion, Detail, Error, IntoCompletion, Key, Outcome, checks, claim_slot, json};

const AFTER_VERDICT: &str = "someone else has finished the attempt after this run's lease ended, so record was \
    rolled back; a retry gets the stored response";

/// The argument of the callback that calls the provider.
#[derive(Clone, Debug)]
pub struct Attempt {
    /// The idempotency key to send to the provider. It is the same on every retry.
    pub provider_key: String,
    /// Counts the runs for this key, from 1.
    pub number: i32,
    request: String,
    may_have_acted: bool,
    lease: Lease,
}

impl Attempt {
    /// Decodes the request as the first caller passed it. It can differ from yours in paths that the contract ignores.
    pub fn request<T: DeserializeOwned>(&self) -> Result<T, Error> {
        json::decode("request", &self.request)
    }

    /// Returns true if the outcome of an earlier run is unknown, so the provider may have acted. It is false on the
    /// first run, after [`Failure::not_performed`] in every earlier run, and after the verdict `retry`.
    ///
    /// If it is true, **return only the provider's own refusal**. A refusal from your checks would be stored as final,
    /// and hide what the earlier run did.
    pub fn may_have_acted(&self) -> bool {
        self.may_have_acted
    }

    /// Returns true if the lease was lost, or has run out without a renewal. Start no further provider calls then.
    pub fn lease_lost(&self) -> bool {
        self.lease.is_lost()
    }
}

/// The error of a provider call. `?` converts any error into a failure after which the provider may have acted.
///
/// ```
/// use pg_idempotency::Failure;
///
/// fn charge_id(status: u16, body: &str) -> Result<u64, Failure> {
///     if status == 429 {
///         return Err(Failure::not_performed("the provider's rate limit was reached"));
///     }
///     Ok(body.parse()?)
/// }
/// ```
#[derive(Debug)]
pub struct Failure {
    cause: BoxError,
    may_have_acted: bool,
}

impl Failure {
    /// Declares that the provider certainly did nothing, so that a retry may call it again.
    pub fn not_performed(cause: impl Into<BoxError>) -> Self {
        Self { cause: cause.into(), may_have_acted: false }
    }
}

impl<E: Into<BoxError>> From<E> for Failure {
    fn from(cause: E) -> Self {
        Self { cause: cause.into(), may_have_acted: true }
    }
}

/// Commits a record of the attempt, calls a provider through `call`, and stores the response.
///
/// `record` runs in the transaction that stores the response, unless the response is a refusal. The lease is renewed
/// on the same task while `call` runs, so `call` must not block its thread. If connections were closed during the call,
/// the response is stored on a new one; `record` runs at most once.
///
/// `record` can run after a webhook has completed the attempt and written the same rows, so insert them with
/// `ON CONFLICT DO NOTHING`. Such a run logs a warning. If anyone else has finished the attempt after this run's
/// lease ended, as a recovery does, the writes of `record` are rolled back, and the call fails.
///
/// A NUL or a lone surrogate in the response is stored and returned as U+FFFD. `record` receives the original.
///
/// If the database is unavailable or read-only when `call` has returned a response or [`Failure::not_performed`], this
/// keeps trying for one lease or 30 seconds, whichever is shorter. That limit does not end a first try. Once `record`
/// has started, nothing is retried, not even after a serialization failure.
///
/// **Do not send `COMMIT` in `record`.** Its earlier writes would commit, but the attempt would fail, so a retry or the
/// recovery could repeat them. Behind a [pooler](crate#connection-poolers), do not ignore an error of `begin()` either.
///
/// # Errors
///
/// | Error | Meaning |
/// |---|---|
/// | [`Error::InProgress`], [`Error::OutcomeUnknown`], [`Error::RequestMismatch`] | `call` did not run; see [`Error::retry_after`] |
/// | [`Error::InTransaction`] | The task is inside `once`, `consume` or a handler that took `Tx`; `call` did not run |
/// | [`Error::NotPerformed`] | `call` returned [`Failure::not_performed`], and the attempt was released |
/// | [`Error::WrongState`] | Someone else has finished the attempt, and `record` was rolled back; a retry gets the stored response |
/// | [`Error::ResponseNotStored`] | `call` or `record` failed otherwise; its error is the source |
///
/// If `call` has returned a response, the error says that the provider was called, and has it as [`Error::response`].
///
/// After any other failure than `not_performed`, the outcome is unknown: a retry calls the provider with the same
/// provider key if the operation is `repeatable`, and otherwise fails with `OutcomeUnknown`. If the contract has
/// `"reconcile": false`, the error is the same, until the purge removes the key. A repeated run's refusal is stored with
/// either setting.
///
/// # Cancellation
///
/// Dropping the future after `call` has started, as a timeout or a client's disconnection does, or a panic, ends the
/// attempt at once like any other failure. To let the call finish instead, run it in a task, as below. At shutdown,
/// [`drain_attempts`](crate::drain_attempts) waits in both cases.
///
/// # Example
///
/// ```
/// use pg_idempotency::{Error, Key, attempt};
/// # async fn charge(_: &str, _: i64) -> std::io::Result<String> { Ok(String::new()) }
///
/// /// If this future is dropped, the task continues, and a retry receives its response.
/// async fn pay_uninterrupted(pool: sqlx::PgPool, user: String, key: String) -> Result<String, axum::BoxError> {
///     Ok(tokio::spawn(async move { pay(&pool, &user, &key, 500).await }).await??)
/// }
///
/// async fn pay(pool: &sqlx::PgPool, user: &str, key: &str, cents: i64) -> Result<String, Error> {
///     let outcome = attempt(
///         pool,
///         Key::new(user, "charge:v1", key),
///         &cents,
///         async |attempt| Ok(charge(&attempt.provider_key, cents).await?),
///         async |tx, charge: &String| {
///             let insert = "INSERT INTO payments VALUES ($1, $2) ON CONFLICT (charge) DO NOTHING";
///             sqlx::query(insert).bind(charge).bind(user).execute(tx).await?;
///             Ok(())
///         },
///     );
///     Ok(outcome.await?.response)
/// }
/// ```
pub async fn attempt<R: IntoCompletion>(
    pool: &PgPool,
    key: Key,
    request: &(impl Serialize + ?Sized),
    call: impl AsyncFnOnce(Attempt) -> Result<R, Failure>,
    record: impl AsyncFnOnce(&mut PgConnection, &R::Response) -> Result<(), BoxError>,
) -> Result<Outcome<R::Response>, Error> {
    // Tasks that each hold a connection and wait for a second one can exhaust the pool.
    transaction::require_no_transaction("attempt", "its record must commit before the provider is called")?;
    checks::lease(key.lease)?;
    key.check()?;
    let request = json::encode_request(request)?;
    // The token stays empty until `acquired` reads the one that the database generates.
    let mut worker = Worker::new(pool.clone(), key, String::new(), /* autocommit */ false);
    let slot = claim_slot(pool).await?;
    let mut connection = pool.acquire().await?;
    let (key, mut transaction) = (&worker.key, connection.begin().await?);
    let (wait, sent) = (key.options.wait_timeout.unwrap_or(statements::CLAIM_WAIT), Instant::now());
    let begin = statements::begin_attempt(key, &request, None, wait);
    let row = match statements::first_call(&mut transaction, &key.options, begin).await {
        Err(error) if error.is_read_only() => {
            drop(transaction);
            // The pool would keep a connection to a former primary.
            connection.close_on_drop();
            return Err(error);
        }
        result => result?,
    };
    if !statements::is_acquired(&row) {
        statements::prepare_replay(&mut transaction, &key.options).await?;
        transaction.commit().await?;
        statements::require_finished(&row)?;
        key.check_replay(&request)?;
        return statements::outcome(&row);
    }
    worker.acquired(&row, sent)?;
    let worker = Arc::new(worker);
    let mut unfinished =
        Unfinished { worker: Arc::clone(&worker), ending: Some(Ending::Release("the call did not start")) };
    transaction.commit().await?;
    drop((connection, slot));

    worker.running.set_open(true);
    let current = Attempt {
        provider_key: row.try_get("provider_key")?,
        number: row.try_get("attempt")?,
        request: row.try_get("request")?,
        may_have_acted: worker.may_have_acted().await?,
        lease: worker.lease.clone(),
    };
    unfinished.ending = Some(Ending::Fail("the call was canceled or panicked"));
    let called = worker.renewing(call(current)).await.map(R::into_completion);
    let mut wait = worker.wait();
    let (result, ending) = match called {
        Ok(completion) => {
            (store(&worker, &mut wait, completion, record).await, Ending::Fail("the response could not be stored"))
        }
        Err(Failure { cause, may_have_acted: true }) => {
            let detail = Detail::caused("the provider may have been called, but the result was not stored", cause);
            (Err(Error::ResponseNotStored(detail)), Ending::Fail("the call failed"))
        }
        Err(Failure { cause, may_have_acted: false }) => {
            let detail = Detail::caused("the provider did nothing; retry with the same key", cause);
            (Err(Error::NotPerformed(detail)), Ending::Release("the provider did nothing"))
        }
    };
    if worker.running.is_open() && !wait.has_expired {
        unfinished.ending = Some(ending);
        worker.end(ending, &mut wait).await;
    }
    unfinished.ending = None;
    result
}

/// Stores the provider's response, unless its status is transient. Every error says that the provider was called.
async fn store<T: Serialize + DeserializeOwned>(
    worker: &Worker,
    wait: &mut Wait<'_>,
    completion: Completion<T>,
    record: impl AsyncFnOnce(&mut PgConnection, &T) -> Result<(), BoxError>,
) -> Result<Outcome<T>, Error> {
    let encoded = json::encode_response(&completion).map_err(|error| error.after_call(None))?;
    let status = encoded.http_status;
    let result = match wait.run(state(&encoded), || worker.fail_if_transient(status)).await {
        Ok(None) if encoded.refused => refuse(worker, wait, &encoded).await,
        Ok(None) => complete(worker, wait, &encoded, completion.response, record).await,
        Ok(Some(_)) => {
            Err(Error::TransientStatus(Detail::new(format!("a response with status {status} is not final"))))
        }
        Err(error) => Err(error),
    };
    result.map_err(|error| error.after_call(Some(encoded.response)))
}

/// Stores a refusal. It has no `record`, so the statement can be retried.
async fn refuse<T: DeserializeOwned>(
    worker: &Worker,
    wait: &mut Wait<'_>,
    encoded: &Completion<String>,
) -> Result<Outcome<T>, Error> {
    let tries = AtomicU32::new(0);
    let statement = || {
        tries.fetch_add(1, Relaxed);
        statements::finish(&worker.key, OUTCOME, encoded, Some(&worker.token))
    };
    let row = wait.run(state(encoded), || worker.run(statement)).await?;
    worker.running.set_open(false);
    // If only the confirmation of a try was lost, its retry is no replay for the caller.
    statements::outcome(&row).map(|it| Outcome { replayed: it.replayed && tries.into_inner() == 1, ..it })
}

/// Runs `record`, and completes the attempt in the same transaction.
async fn complete<T: DeserializeOwned>(
    worker: &Worker,
    wait: &mut Wait<'_>,
    encoded: &Completion<String>,
    response: T,
    record: impl AsyncFnOnce(&mut PgConnection, &T) -> Result<(), BoxError>,
) -> Result<Outcome<T>, Error> {
    // The pool's connections may have been closed during the call. `record` can run only once, so it is not retried.
    let begin = || async { Transaction::begin(Box::new(acquire_writable(&worker.pool).await?), "BEGIN").await };
    let mut transaction = wait.run(state(encoded), || reconnecting(&worker.pool, begin)).await?;
    let result = async {
        let failed = |cause| Error::ResponseNotStored(Detail::caused("record failed", cause));
        // No `guard_record_callback`: its query would keep `record` from choosing an isolation level.
        record(transaction.connection(), &response).await.map_err(failed)?;
        transaction.verify_and_reset().await?;
        let columns = format!("{OUTCOME}, {}", statements::microseconds("completed_at", "finished_at"));
        let finish = statements::finish(&worker.key, &columns, encoded, Some(&worker.token));
        let row = finish.fetch_one(transaction.connection()).await?;
        // A `record` that writes nothing stands for none, and cannot double any rows.
        if worker.may_follow_verdict(&row)? && transaction.has_written().await? {
            worker.running.set_open(false);
            return Err(Error::WrongState(Detail::new(AFTER_VERDICT)));
        }
        statements::outcome(&row)
    }
    .await;
    let outcome = transaction.end(result).await?;
    worker.running.set_open(false);
    if outcome.replayed {
        worker.warn_of_late_record();
    }
    Ok(outcome)
}

fn state(completion: &Completion<String>) -> &'static str {
    if completion.refused { "refused" } else { "completed" }
}

/// Ends the run in the background if its future is dropped, so that a retry need not wait for the lease.
struct Unfinished {
    worker: Arc<Worker>,
    ending: Option<Ending<'static>>,
}

impl Drop for Unfinished {
    fn drop(&mut self) {
        if let (Some(ending), Ok(runtime)) = (self.ending, tokio::runtime::Handle::try_current()) {
            let worker = Arc::clone(&self.worker);
            runtime.spawn(async move { worker.end(ending, &mut worker.wait()).await }.in_current_span());
        }
    }
}
