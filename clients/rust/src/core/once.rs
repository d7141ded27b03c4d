//! Work inside the database: requests and messages.

use std::cell::Cell;

use serde::Serialize;
use sqlx::{Acquire, PgConnection, Postgres};

use crate::database::statements::{self, OUTCOME};
use crate::database::transaction::{self, IN_TRANSACTION, Transaction};
use crate::database::{Error, IntoCompletion, Key, Message, Outcome, json, names};

/// Runs `work` once per key, in the transaction that stores its response. A retry returns the stored response.
///
/// `database` is a `&PgPool`, a `&mut PgConnection`, a `&mut Transaction` or a `&mut Tx`. If a sqlx transaction is
/// already open, the function uses a savepoint, and you must commit before you respond. Otherwise it commits. A
/// transaction that was opened by sending `BEGIN` is rolled back, and the call fails with [`Error::Configuration`].
///
/// A retry's `request` must serialize to the same JSON value, so use `BTreeSet` rather than `HashSet`. A NaN or an
/// infinity in it is an error.
///
/// `work` returns any value that serde can convert to JSON and back, or a [`Completion`](crate::Completion). If that
/// type changes, it must still accept the stored responses. If the compiler cannot infer the error type, write
/// `Ok::<_, Error>(value)`.
///
/// # Errors
///
/// An error from `work` is returned unchanged. It rolls back the work and frees the key, as does a panic.
/// [`Error::RequestMismatch`] means that the key was used with a different `request`, and [`Error::InProgress`] that
/// the [wait](Key::wait_timeout) for a concurrent call has timed out. [`Error::WrongState`] means that `work` has
/// ended the transaction, with `COMMIT` or `ROLLBACK` or by ignoring the failure of a savepoint.
///
/// If you passed a transaction, `COMMIT` or `ROLLBACK` in `work` rolls that back too, and so can a second failed
/// `begin()`. **Later statements of `work` and of the caller then commit one by one, without the key**, and the
/// caller's `commit()` reports no error. Do not continue with that transaction after `WrongState`. This does not apply
/// to `Tx` on a [direct connection](crate#connection-poolers).
///
/// # Cancellation
///
/// If the future is dropped, the work and the key either both commit or both roll back. Retry with the same key.
/// If you passed a transaction, roll it back: sqlx cannot safely cancel the creation or release of a savepoint.
///
/// # Example
///
/// ```
/// use pg_idempotency::{Error, Key, once};
///
/// async fn order(pool: &sqlx::PgPool, user: &str, key: &str, item: &str) -> Result<i32, Error> {
///     let outcome = once(pool, Key::new(user, "order:v1", key), &item, async |tx| {
///         let insert = sqlx::query_scalar("INSERT INTO orders (customer, item) VALUES ($1, $2) RETURNING id");
///         let id: i32 = insert.bind(user).bind(item).fetch_one(tx).await?;
///         Ok::<_, Error>(id)
///     });
///     Ok(outcome.await?.response)
/// }
/// ```
pub fn once<'a, 'c: 'a, R: IntoCompletion, E: From<Error>>(
    database: impl Acquire<'c, Database = Postgres> + 'a,
    key: Key,
    request: &(impl Serialize + ?Sized),
    work: impl AsyncFnOnce(&mut PgConnection) -> Result<R, E>,
) -> impl Future<Output = Result<Outcome<R::Response>, E>> {
    let (connection, request) = (transaction::acquire(database), json::encode_request(request));
    async move {
        key.check()?;
        let request = request?;
        let mut transaction = Transaction::begin(connection.await.map_err(Error::from)?, "BEGIN").await?;
        let result: Result<_, E> = async {
            if let Some(stored) = statements::reserve(&mut transaction, &key, &request).await? {
                key.check_replay(&request)?;
                return Ok(statements::outcome(&stored)?);
            }
            let response = IN_TRANSACTION.scope(Cell::new(true), work(transaction.connection())).await?;
            let row = statements::complete(&mut transaction, &key, OUTCOME, &response.into_completion()).await?;
            // Decoded before COMMIT, so that a response that could never be replayed rolls back.
            Ok(statements::outcome(&row)?)
        }
        .await;
        transaction.end(result).await
    }
}

/// Runs `work` for the first delivery of a message, in the transaction that records it. Returns false for a duplicate.
///
/// A duplicate must have the same `content`; pass `&()` to compare only the ID. Acknowledge the message after the
/// commit. Transactions, errors and cancellation are as for [`once`].
///
/// ```
/// use pg_idempotency::{Error, Message, consume};
///
/// async fn count(pool: &sqlx::PgPool, id: &str, page: &str) -> Result<bool, Error> {
///     consume(pool, Message::new("statistics", id), &page, async |tx| {
///         sqlx::query("UPDATE pages SET views = views + 1 WHERE path = $1").bind(page).execute(tx).await?;
///         Ok(())
///     })
///     .await
/// }
/// ```
pub fn consume<'a, 'c: 'a, E: From<Error>>(
    database: impl Acquire<'c, Database = Postgres> + 'a,
    message: Message,
    content: &(impl Serialize + ?Sized),
    work: impl AsyncFnOnce(&mut PgConnection) -> Result<(), E>,
) -> impl Future<Output = Result<bool, E>> {
    let (connection, content) = (transaction::acquire(database), json::encode_request(content));
    async move {
        names::check("subscriber", &message.subscriber)?;
        names::check("message ID", &message.id)?;
        let content = content?;
        let mut transaction = Transaction::begin(connection.await.map_err(Error::from)?, "BEGIN").await?;
        let result: Result<_, E> = async {
            let first = statements::accept(&mut transaction, &message, &content).await?;
            if first {
                transaction.forbid_commit().await?;
                IN_TRANSACTION.scope(Cell::new(true), work(transaction.connection())).await?;
                transaction.allow_commit().await?;
            } else {
                names::check_repeated("message ID", &message.id, &content)?;
            }
            Ok(first)
        }
        .await;
        transaction.end(result).await
    }
}
