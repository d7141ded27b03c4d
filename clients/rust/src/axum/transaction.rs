//! The extractor that begins a request's transaction, and reserves or replays its key.
//!
//! The layer cannot do this itself: axum applications check permissions in extractors, which run inside all layers. A
//! replay would skip those checks, and their queries would wait for a second connection while the request holds one.

use std::fmt;
use std::ops::{Deref, DerefMut};

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use futures_util::future::BoxFuture;
use sqlx::{Acquire, PgConnection, PgTransaction, Postgres};
use tokio::sync::{OwnedMappedMutexGuard, OwnedMutexGuard};

use crate::database::Mistake;
use crate::transaction::begin::{Open, Slot, State};

/// The request's transaction. It dereferences to a [`PgConnection`], so pass `&mut *tx` to sqlx.
///
/// `&mut Tx` also implements [`Acquire`], and with the feature `executor`, [`sqlx::Executor`]. In attempt mode, `Tx`
/// is a transaction without a key, with the [rules](crate::axum#transaction-mode) of transaction mode.
///
/// Extracting it begins the transaction and reserves the key. On a retry, the extraction ends the request with the
/// stored response. **Put `Tx` after the extractors that check permissions**, because a replay skips the later ones.
///
/// The [layer](crate::axum::IdempotencyLayer) commits or rolls back, according to the response. Use `tx.begin()` for a
/// savepoint, and never send `COMMIT` or `ROLLBACK` yourself. Middleware can extract `Tx` too, if it drops it before
/// the handler runs.
///
/// Use `pg_advisory_xact_lock` instead of `pg_advisory_lock` or sqlx's `PgAdvisoryLock`. An unlock precedes the commit,
/// and fails after a database error, which leaves the lock on the pooled connection.
///
/// ```
/// # use pg_idempotency::{Error, axum::Tx};
/// async fn create(mut tx: Tx, item: String) -> Result<(), Error> {
///     sqlx::query("INSERT INTO orders (item) VALUES ($1)").bind(item).execute(&mut *tx).await?;
///     Ok(())
/// }
/// ```
pub struct Tx(OwnedMappedMutexGuard<State, Open>);

impl Tx {
    /// Runs `task` after `COMMIT` and before the response is sent, but not after a rollback or for a replay.
    ///
    /// Tasks run in order, even if the client disconnects, and a panic in one does not change the response. A task is
    /// lost if the process ends or the confirmation of `COMMIT` is lost; use an outbox table for work that must happen.
    ///
    /// ```
    /// # async fn wake_workers() {}
    /// async fn create(mut tx: pg_idempotency::axum::Tx) {
    ///     tx.after_commit(async { wake_workers().await });
    /// }
    /// ```
    pub fn after_commit(&mut self, task: impl Future<Output = ()> + Send + 'static) {
        self.0.after_commit.push(Box::pin(task));
    }
}

impl<S: Sync> FromRequestParts<S> for Tx {
    type Rejection = Response;

    async fn from_request_parts(request: &mut Parts, _: &S) -> Result<Self, Response> {
        let reject = |message| Mistake::ROUTE_SETUP.error(message).into_response();
        let slot = request.extensions.get::<Slot>().cloned();
        let mut slot = slot.ok_or_else(|| reject("the handler takes Tx, but its route has no IdempotencyLayer"))?;
        let state = slot.acquire(request).await?;
        request.extensions.insert(slot);
        let open = OwnedMutexGuard::try_map(state, |state| match state {
            State::Open(open) => Some(open),
            _ => None,
        });
        // The layer replaces this rejection with the replay, so that inner middleware does not transform it twice.
        open.map(Self).map_err(|state| match &*state {
            State::Replayed(replay) => replay.status().into_response(),
            _ => reject("a handler cannot take both Keyed and Tx"),
        })
    }
}

impl<'c> Acquire<'c> for &'c mut Tx {
    type Database = Postgres;
    type Connection = &'c mut PgConnection;

    fn acquire(self) -> BoxFuture<'c, sqlx::Result<&'c mut PgConnection>> {
        Acquire::acquire(&mut **self)
    }

    fn begin(self) -> BoxFuture<'c, sqlx::Result<PgTransaction<'c>>> {
        Acquire::begin(&mut **self)
    }
}

impl Deref for Tx {
    type Target = PgConnection;

    fn deref(&self) -> &PgConnection {
        self.0.transaction.connection_ref()
    }
}

impl DerefMut for Tx {
    fn deref_mut(&mut self) -> &mut PgConnection {
        self.0.used = true;
        self.0.transaction.connection()
    }
}

impl Drop for Tx {
    /// Records a panic, which prevents the commit. A panic may be caught, or happen in a spawned task, and the response
    /// may still report success.
    fn drop(&mut self) {
        self.0.panicked |= std::thread::panicking();
    }
}

impl fmt::Debug for Tx {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Tx").finish_non_exhaustive()
    }
}
