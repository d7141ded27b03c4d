//! Work outside the database: calls to a provider.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use serde::Serialize;
use serde::de::DeserializeOwned;
use sqlx::postgres::PgRow;
use sqlx::{PgConnection, PgPool, Row};
use tokio::sync::Notify;

use crate::error::BoxError;
use crate::sql::{self, IN_TRANSACTION, OUTCOME, Statement};
use crate::{Completion, Detail, Error, IntoCompletion, Key, Outcome};

/// The argument of the callback that calls the provider.
///
/// ```
/// fn header(attempt: &pg_idempotency::Attempt) -> (&str, &str) {
///     ("Idempotency-Key", &attempt.provider_key)
/// }
/// ```
#[derive(Clone, Debug)]
pub struct Attempt {
    /// The idempotency key to send to the provider. It is the same on every retry.
    pub provider_key: String,
    /// Counts the owners of this key, from 1.
    pub number: i32,
    request: String,
    lease_lost: Arc<AtomicBool>,
}

impl Attempt {
    /// Decodes the request as the first caller passed it. It can differ from yours in paths that the contract ignores.
    ///
    /// ```
    /// # fn read(attempt: pg_idempotency::Attempt) -> Result<(), pg_idempotency::Error> {
    /// let cents: i64 = attempt.request()?;
    /// # Ok(()) }
    /// ```
    pub fn request<T: DeserializeOwned>(&self) -> Result<T, Error> {
        sql::decode("request", &self.request)
    }

    /// Returns true once a renewal has found that the lease was lost. Start no further provider calls then.
    ///
    /// ```
    /// # fn poll(attempt: pg_idempotency::Attempt, provider_is_done: fn() -> bool) {
    /// while !attempt.lease_lost() && !provider_is_done() {}
    /// # }
    /// ```
    pub fn lease_lost(&self) -> bool {
        self.lease_lost.load(Ordering::Relaxed)
    }
}

/// The error of a provider call. `?` converts any error into a failure after which the provider may have acted.
///
/// ```
/// fn charge_id(body: &str) -> Result<u64, pg_idempotency::Failure> {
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
    ///
    /// ```
    /// let failure = pg_idempotency::Failure::not_performed("the provider returned 429");
    /// ```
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
/// while `call` runs.
///
/// # Errors
///
/// | Error | Meaning |
/// |---|---|
/// | [`Error::InProgress`], [`Error::OutcomeUnknown`], [`Error::RequestMismatch`] | `call` did not run |
/// | [`Error::InTransaction`] | The task is inside `once`, `consume` or a handler that took `Tx`; `call` did not run |
/// | [`Error::NotPerformed`] | `call` returned [`Failure::not_performed`], and the attempt was released |
/// | [`Error::ResponseNotStored`] | `call` or `record` failed otherwise; its error is the source |
///
/// After any other failure than `not_performed`, the attempt is unsettled: a retry calls the provider with the same
/// provider key if the operation is `repeatable`, and otherwise fails with `OutcomeUnknown`.
///
/// # Cancellation
///
/// Dropping the future after `call` has started, or a panic, also leaves the attempt unsettled. Run the future in
/// [`tokio::spawn`] if a client's disconnection should not interrupt the provider call.
///
/// # Example
///
/// ```
/// use pg_idempotency::{Error, Key, attempt};
/// # async fn charge(_: &str, _: i64) -> std::io::Result<String> { Ok(String::new()) }
///
/// async fn pay(pool: &sqlx::PgPool, user: &str, key: &str, cents: i64) -> Result<String, Error> {
///     let outcome = attempt(
///         pool,
///         Key::new(user, "charge:v1", key),
///         &cents,
///         async |attempt| Ok(charge(&attempt.provider_key, cents).await?),
///         async |tx, charge: &String| {
///             sqlx::query("INSERT INTO payments VALUES ($1, $2)").bind(charge).bind(user).execute(tx).await?;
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
    if IN_TRANSACTION.try_with(Cell::get) == Ok(true) {
        return Err(Error::InTransaction(Detail::new(
            "attempt() cannot run inside once(), consume() or a handler that takes Tx, because its record must commit \
             before the provider is called",
        )));
    }
    let request = sql::encode_request(request)?;
    let mut transaction = pool.begin().await?;
    let row = begin(&mut transaction, &key, request).await?;
    if !matches!(sql::state(&row), Ok("acquired")) {
        sql::prepare_replay(&mut transaction, &key.options).await?;
        transaction.commit().await?;
        return stored_outcome(&row);
    }
    let current = Attempt {
        provider_key: row.try_get("provider_key")?,
        number: row.try_get("attempt")?,
        request: row.try_get("request")?,
        lease_lost: Arc::default(),
    };
    let owner = Owner { pool: pool.clone(), key, token: row.try_get("token")? };
    let mut unfinished = Unfinished { owner: Some(owner.clone()), may_have_acted: false };
    transaction.commit().await?;

    unfinished.may_have_acted = true;
    let lease_lost = Arc::clone(&current.lease_lost);
    let completion = owner.renewing(&lease_lost, call(current)).await.map(R::into_completion);
    let result = match completion {
        Ok(completion) => owner.finish(completion, record).await.map_err(after_call),
        Err(Failure { cause, may_have_acted: true }) => Err(not_stored(cause)),
        Err(Failure { cause, may_have_acted: false }) => {
            unfinished.may_have_acted = false;
            Err(Error::NotPerformed(Detail::caused("the provider did nothing; retry with the same key", cause)))
        }
    };
    if result.is_err() {
        owner.give_up(unfinished.may_have_acted).await;
    }
    unfinished.owner = None;
    result
}

async fn begin(connection: &mut PgConnection, key: &Key, request: String) -> Result<PgRow, Error> {
    let columns = format!("{OUTCOME}, token::text, provider_key, request::text, attempt");
    let statement = sql::call(key, &columns, "begin_attempt", "$4::jsonb, $5::interval, NULL, $6::interval")
        .bind(request)
        .bind(sql::interval(key.lease))
        .bind(sql::interval(key.options.wait_timeout.unwrap_or_default()));
    sql::first_call(connection, &key.options, statement).await
}

fn stored_outcome<T: DeserializeOwned>(row: &PgRow) -> Result<Outcome<T>, Error> {
    match sql::state(row)? {
        "completed" | "refused" => sql::outcome(row),
        "in_progress" => Err(Error::InProgress(Detail::new("a request with this idempotency key is in progress"))),
        _ => Err(Error::OutcomeUnknown(Detail::new(
            "the outcome of the request with this idempotency key is not known yet",
        ))),
    }
}

fn not_stored(cause: impl Into<BoxError>) -> Error {
    Error::ResponseNotStored(Detail::caused("the provider may have been called, but the result was not stored", cause))
}

/// After a provider call, a status such as 400 would tell the client that nothing has happened.
fn after_call(error: Error) -> Error {
    if matches!(error.http_status(), 409 | 500..) { error } else { not_stored(error) }
}

#[derive(Clone)]
struct Owner {
    pool: PgPool,
    key: Key,
    token: String,
}

impl Owner {
    /// Runs `work`, and then waits for a running renewal, which holds a lock on the record.
    async fn renewing<T>(&self, lease_lost: &AtomicBool, work: impl Future<Output = T>) -> T {
        let done = Notify::new();
        let renewals = async {
            // The lease survives one failed renewal.
            while tokio::time::timeout(self.key.lease / 3, done.notified()).await.is_err() {
                let renew = self.call("renew_attempt", "$5::interval").bind(sql::interval(self.key.lease));
                match self.commit(renew).await {
                    Ok(row) if matches!(sql::state(&row), Ok("acquired")) => {}
                    Ok(_) => lease_lost.store(true, Ordering::Relaxed),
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

    async fn finish<T: Serialize + DeserializeOwned>(
        &self,
        completion: Completion<T>,
        record: impl AsyncFnOnce(&mut PgConnection, &T) -> Result<(), BoxError>,
    ) -> Result<Outcome<T>, Error> {
        let finish = sql::finish(&self.key, OUTCOME, &completion, Some(&self.token))?;
        let mut transaction = self.pool.begin().await?;
        if !completion.refused {
            record(&mut transaction, &completion.response).await.map_err(not_stored)?;
        }
        let result = finish.fetch_one(&mut *transaction).await.map_err(Error::from).and_then(|row| sql::outcome(&row));
        sql::end(transaction, result).await
    }

    /// Ends the attempt without a response. If that fails, the lease expires, which is also safe.
    async fn give_up(&self, may_have_acted: bool) {
        let end = |function| self.commit(self.call(function, "NULL"));
        let mut result = end(if may_have_acted { "retry_attempt" } else { "release_attempt" }).await;
        // retry_attempt requires a repeatable operation.
        if may_have_acted && matches!(result, Err(Error::WrongState(_))) {
            result = end("mark_attempt_unknown").await;
        }
        if let Err(error) = result {
            tracing::debug!(error = &error as &dyn std::error::Error, "could not end the attempt");
        }
    }

    fn call(&self, function: &str, argument: &str) -> Statement {
        sql::call(&self.key, "state", function, &format!("$4::uuid, {argument}")).bind(&self.token)
    }

    /// The explicit transaction keeps an unnamed statement on one server connection of a pooler.
    async fn commit(&self, statement: Statement) -> Result<PgRow, Error> {
        let mut transaction = self.pool.begin().await?;
        let result = statement.fetch_one(&mut *transaction).await.map_err(Error::from);
        sql::end(transaction, result).await
    }
}

/// Ends the attempt in the background if its future is dropped, so that a retry need not wait for the lease.
struct Unfinished {
    owner: Option<Owner>,
    may_have_acted: bool,
}

impl Drop for Unfinished {
    fn drop(&mut self) {
        if let (Some(owner), Ok(runtime)) = (self.owner.take(), tokio::runtime::Handle::try_current()) {
            let may_have_acted = self.may_have_acted;
            runtime.spawn(async move { owner.give_up(may_have_acted).await });
        }
    }
}
