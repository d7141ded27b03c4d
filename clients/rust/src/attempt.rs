//! Work outside the database: calls to a provider.

use std::cell::Cell;
use std::time::Instant;

use serde::Serialize;
use serde::de::DeserializeOwned;
use sqlx::{PgConnection, PgPool, Row};

use crate::error::BoxError;
use crate::owner::{Lease, Owner, reconnecting};
use crate::sql::{self, IN_TRANSACTION, OUTCOME};
use crate::transaction::{self, Transaction};
use crate::{Completion, Detail, Error, IntoCompletion, Key, Outcome};

/// The argument of the callback that calls the provider.
#[derive(Clone, Debug)]
pub struct Attempt {
    /// The idempotency key to send to the provider. It is the same on every retry.
    pub provider_key: String,
    /// Counts the owners of this key, from 1.
    pub number: i32,
    request: String,
    lease: Lease,
}

impl Attempt {
    /// Decodes the request as the first caller passed it. It can differ from yours in paths that the contract ignores.
    pub fn request<T: DeserializeOwned>(&self) -> Result<T, Error> {
        sql::decode("request", &self.request)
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
/// # Errors
///
/// | Error | Meaning |
/// |---|---|
/// | [`Error::InProgress`], [`Error::OutcomeUnknown`], [`Error::RequestMismatch`] | `call` did not run; see [`Error::retry_after`] |
/// | [`Error::InTransaction`] | The task is inside `once`, `consume` or a handler that took `Tx`; `call` did not run |
/// | [`Error::NotPerformed`] | `call` returned [`Failure::not_performed`], and the attempt was released |
/// | [`Error::ResponseNotStored`] | `call` or `record` failed otherwise; its error is the source |
///
/// If `call` has returned a response, the error says that the provider was called, and has it as [`Error::response`].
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
    let (begin, sent) =
        (sql::begin_attempt(&key, &request, None, key.options.wait_timeout.unwrap_or_default()), Instant::now());
    let row = sql::first_call(&mut transaction, &key.options, begin).await?;
    if !matches!(sql::state(&row), Ok("acquired")) {
        sql::prepare_replay(&mut transaction, &key.options).await?;
        transaction.commit().await?;
        return sql::require_finished(&row).and_then(|()| sql::outcome(&row));
    }
    let current = Attempt {
        provider_key: row.try_get("provider_key")?,
        number: row.try_get("attempt")?,
        request: row.try_get("request")?,
        lease: Lease::default(),
    };
    current.lease.confirm(sent, key.lease);
    let owner = Owner {
        pool: pool.clone(),
        key,
        token: row.try_get("token")?,
        lease: current.lease.clone(),
        autocommit: false,
    };
    let mut unfinished = Unfinished { owner: Some(owner.clone()), may_have_acted: false };
    transaction.commit().await?;

    unfinished.may_have_acted = true;
    let completion = owner.renewing(call(current)).await.map(R::into_completion);
    let result = match completion {
        Ok(completion) => match sql::encode_response(&completion) {
            Ok(encoded) => finish(&owner, &encoded, completion.response, record)
                .await
                .map_err(|error| error.after_call(Some(encoded.response))),
            Err(error) => Err(error.after_call(None)),
        },
        Err(Failure { cause, may_have_acted: true }) => Err(Error::ResponseNotStored(Detail::caused(
            "the provider may have been called, but the result was not stored",
            cause,
        ))),
        Err(Failure { cause, may_have_acted: false }) => {
            unfinished.may_have_acted = false;
            Err(Error::NotPerformed(Detail::caused("the provider did nothing; retry with the same key", cause)))
        }
    };
    if result.is_err() {
        owner.give_up(unfinished.may_have_acted, None).await;
    }
    unfinished.owner = None;
    result
}

async fn finish<T: DeserializeOwned>(
    owner: &Owner,
    encoded: &Completion<String>,
    response: T,
    record: impl AsyncFnOnce(&mut PgConnection, &T) -> Result<(), BoxError>,
) -> Result<Outcome<T>, Error> {
    // The pool's connections may have been closed during the call. `record` can run only once, so it is not retried.
    let begin = || async { Transaction::begin(transaction::acquire(&owner.pool).await?, "BEGIN").await };
    let mut transaction = reconnecting(&owner.pool, begin).await?;
    let result = async {
        if !encoded.refused {
            let failed = |cause| Error::ResponseNotStored(Detail::caused("record failed", cause));
            record(transaction.connection(), &response).await.map_err(failed)?;
        }
        transaction.check().await?;
        let finish = sql::finish(&owner.key, OUTCOME, encoded, Some(&owner.token));
        sql::outcome(&finish.fetch_one(transaction.connection()).await?)
    }
    .await;
    transaction.end(result).await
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
            runtime.spawn(async move { owner.give_up(may_have_acted, None).await });
        }
    }
}
