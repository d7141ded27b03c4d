//! The transaction in which application code runs, for `once`, `consume`, `record` and `Tx`.
//!
//! That code gets a plain connection, so it can end the transaction: with `COMMIT` or `ROLLBACK`, or through sqlx,
//! which rolls back one level too many if a savepoint fails or is canceled. Its later statements would then commit
//! without the key. The *fence* prevents this: the session is read-only by default until this transaction commits.
//! A pooler rules that out, so two narrower defenses exist for sqlx's rollback: `connection` and `close_if_aborted`.

use std::cell::Cell;
use std::mem;
use std::ops::DerefMut;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use sqlx::postgres::PgTransactionManager as Manager;
use sqlx::{Acquire, AssertSqlSafe, Connection, Executor, PgConnection, Postgres, SqlSafeStr};
use sqlx_core::transaction::TransactionManager;

use super::errors::{Detail, Error};
use super::troubleshooting::Mistake;

/// The fence is session state, so it is raised only if the session belongs to this client. sqlx sends
/// `extra_float_digits` when it connects, which a pooler does not pass on. Reading its source is slow, so the value
/// `down` remembers the result. Lowering the fence resets the default, so its reset value must be `off` too.
const CAN_FENCE: &str = "CASE \
    WHEN pg_catalog.current_setting('default_transaction_read_only') = 'on' \
        OR pg_catalog.current_setting('extra_float_digits') = '1' THEN false \
    WHEN pg_catalog.set_config('default_transaction_read_only', NULL, true) = 'on' THEN false \
    WHEN pg_catalog.current_setting('pg_idempotency.fence', true) = 'down' THEN true \
    ELSE EXISTS (SELECT FROM pg_catalog.pg_show_all_settings() \
        WHERE name = 'extra_float_digits' AND source = 'client') END";

/// Fails with SQLSTATE 42704 if an earlier message has begun the transaction, which raising the fence would commit.
const REQUIRE_NEW: &str = "SELECT pg_catalog.current_setting('a transaction is already open') \
    WHERE pg_catalog.transaction_timestamp() <> pg_catalog.statement_timestamp()";

/// How long a rollback waits for a statement that the application has stopped waiting for.
const STATEMENT_GRACE: Duration = Duration::from_millis(250);

tokio::task_local! {
    /// True while this task runs application code in one of the crate's transactions.
    pub(crate) static IN_TRANSACTION: Cell<bool>;
}

/// Fails if `function` is called within application code that runs in one of the crate's transactions.
pub(crate) fn require_none(function: &str, reason: &str) -> Result<(), Error> {
    if IN_TRANSACTION.try_with(Cell::get) != Ok(true) {
        return Ok(());
    }
    let message =
        format!("{function}() cannot run inside once(), consume() or a handler that takes Tx, because {reason}");
    Err(Error::InTransaction(Detail::new(Mistake::ATTEMPT.explain(&message))))
}

type AnyConnection<'a> = Box<dyn DerefMut<Target = PgConnection> + Send + 'a>;

/// Acquires a connection and erases its type. With that type, the compiler could not prove that a future is `Send`.
pub(crate) fn acquire<'a, 'c: 'a>(
    database: impl Acquire<'c, Database = Postgres> + 'a,
) -> BoxFuture<'a, sqlx::Result<AnyConnection<'a>>> {
    database.acquire().map(|result| result.map(|connection| Box::new(connection) as AnyConnection<'a>)).boxed()
}

/// Returns an SQL expression that removes the session's read-only default (the fence) of the transaction `id`, with
/// effect from the next commit. It is null if there is no fence. It resets the default, because `off` would override an
/// operator's later change.
pub(crate) fn lower_fence(id: &str) -> String {
    format!(
        "CASE WHEN pg_catalog.current_setting('pg_idempotency.fence', true) = {id} \
         THEN pg_catalog.set_config('default_transaction_read_only', NULL, false) \
         || pg_catalog.set_config('pg_idempotency.fence', 'down', false) END"
    )
}

/// A transaction, or a savepoint in the caller's transaction. Dropping it rolls back.
/// `sqlx::Transaction` would release the connection after a failed `COMMIT`, with the fence still raised.
///
/// Before [`commit`](Self::commit), a statement must evaluate [`lower_fence`], and one must succeed after the
/// application's last statement, because `COMMIT` of an aborted transaction reports no error.
pub(crate) struct Transaction<'a> {
    connection: AnyConnection<'a>,
    /// Unique in this process. `pg_idempotency.fence` holds it while this transaction's fence is raised.
    pub id: String,
    /// The number of sqlx transactions and savepoints around this one. Unless it is 0, this one is a savepoint.
    outer: usize,
    /// False once `commit` has succeeded or `queue_rollback` has run.
    open: bool,
    /// True if sqlx has ended the transaction, and `connection` has begun a substitute that must not commit.
    lost: bool,
}

impl<'a> Transaction<'a> {
    /// Starts a transaction with the statement `begin`, or a savepoint if sqlx already has a transaction.
    ///
    /// Where `CAN_FENCE` allows it, a new transaction first commits the fence, a read-only default for the session, so
    /// that no rollback undoes it.
    pub async fn begin(connection: AnyConnection<'a>, begin: &str) -> Result<Self, Error> {
        static COUNT: AtomicU64 = AtomicU64::new(0);
        let (id, outer) =
            (COUNT.fetch_add(1, Ordering::Relaxed).to_string(), Manager::get_transaction_depth(&connection));
        // The chained transaction keeps the isolation level and the access mode of the first one.
        let statement = (outer == 0).then(|| {
            format!(
                "{begin}; {REQUIRE_NEW}; SELECT pg_catalog.set_config('default_transaction_read_only', 'on', false), \
                 pg_catalog.set_config('pg_idempotency.fence', '{id}', false) WHERE {CAN_FENCE}; \
                 COMMIT AND CHAIN; SET LOCAL pg_idempotency.open = on"
            )
        });
        let mut transaction = Self { connection, id, outer, open: true, lost: false };
        match start(&mut transaction.connection, statement).await.map_err(Error::from) {
            // The error of `REQUIRE_NEW`.
            Err(error) if outer == 0 && error.has_sqlstate("42704") => Err(Mistake::HANDLER.error(
                "the connection was in a transaction that sqlx did not begin, which is now rolled back; call begin() \
                 instead of sending BEGIN",
            )),
            result => result.map(|()| transaction),
        }
    }

    /// Returns the connection for the next statement. If sqlx has ended the transaction, begins another that never
    /// commits. Unlike the fence, this works with a pooler.
    pub fn connection(&mut self) -> &mut PgConnection {
        // A try fails only by consuming the error of an earlier statement, so a later one can succeed. The limit keeps
        // this loop, which never yields, from running indefinitely.
        for _ in 0..16 {
            if self.connection.is_in_transaction() {
                break;
            }
            self.lost = true;
            let mut begin = start(&mut self.connection, None);
            if (&mut begin).now_or_never().is_none() {
                // The statement is queued, and dropping the future would queue a rollback.
                mem::forget(begin);
            }
        }
        &mut self.connection
    }

    pub fn connection_ref(&self) -> &PgConnection {
        &self.connection
    }

    /// Returns the connection, unless sqlx has left this transaction or is still in a savepoint of it.
    pub fn intact(&mut self) -> Result<&mut PgConnection, Error> {
        if self.lost || Manager::get_transaction_depth(&self.connection) != self.outer + 1 {
            return Err(ended());
        }
        Ok(&mut self.connection)
    }

    /// Lowers the fence of an outermost transaction. Fails if application code has aborted or ended it.
    pub async fn verify_and_lower_fence(&mut self) -> Result<(), Error> {
        let check = format!("{} WHERE pg_catalog.current_setting('pg_idempotency.open', true) = 'on'", self.lowering());
        self.intact()?.fetch_optional(AssertSqlSafe(check)).await?.map(drop).ok_or_else(ended)
    }

    /// Makes the server close the connection at the next error after the transaction is aborted, such as that of a
    /// savepoint. The first error is reported normally; it aborts the subtransaction, which restores the setting.
    /// This has no effect after the application has rolled back to a savepoint, which starts another subtransaction.
    pub async fn close_if_aborted(&mut self) -> Result<(), Error> {
        // The connection of an outer transaction belongs to the caller.
        if self.outer == 0 {
            let statement = "SET LOCAL exit_on_error = on; SAVEPOINT pg_idempotency; SET LOCAL exit_on_error = off";
            self.connection.execute(statement).await?;
        }
        Ok(())
    }

    /// Makes `COMMIT` fail, as an unfinished reservation does: the query of a holdable cursor runs at that point.
    pub async fn forbid_commit(&mut self) -> Result<(), Error> {
        let declare = format!(
            "DECLARE pg_idempotency_{} CURSOR WITH HOLD FOR \
             SELECT pg_catalog.current_setting('COMMIT is not allowed in the callback; use a savepoint')",
            self.outer
        );
        self.intact()?.execute(AssertSqlSafe(declare)).await?;
        Ok(())
    }

    /// Prepares for the recovery's `record` with the defenses that `consume` has. Call `allow_commit` after it.
    pub async fn protect_record(&mut self) -> Result<(), Error> {
        let fence = sqlx::query("SELECT WHERE pg_catalog.current_setting('pg_idempotency.fence', true) = $1");
        if fence.bind(&self.id).fetch_optional(self.intact()?).await?.is_none() {
            self.close_if_aborted().await?;
        }
        self.forbid_commit().await
    }

    /// Reverses `forbid_commit`. Fails if application code has aborted or ended the transaction.
    pub async fn allow_commit(&mut self) -> Result<(), Error> {
        let close = format!("CLOSE pg_idempotency_{}", self.outer);
        match self.intact()?.execute(AssertSqlSafe(close)).await.map_err(Error::from) {
            // invalid_cursor_name: the cursor has ended with its transaction.
            Err(error) if error.has_sqlstate("34000") => Err(ended()),
            result => result.map(drop),
        }
    }

    /// Commits if `result` is `Ok`, and otherwise rolls back.
    pub async fn end<T, E: From<Error>>(self, result: Result<T, E>) -> Result<T, E> {
        if result.is_ok() {
            self.commit().await?;
        } else {
            self.roll_back().await;
        }
        result
    }

    pub async fn commit(mut self) -> Result<(), Error> {
        let result = async { Ok(Manager::commit(self.intact()?).await?) }.await;
        match result {
            Ok(()) => self.open = false,
            Err(_) => self.roll_back().await,
        }
        result
    }

    /// Rolls back and waits for that, so that an immediate retry finds the key free.
    ///
    /// If a statement is still running after `STATEMENT_GRACE`, this stops waiting, and dropping `self` queues the
    /// rollback. That limit does not apply if this is a savepoint that sqlx has already left.
    pub async fn roll_back(mut self) {
        if self.outer > 0 && Manager::get_transaction_depth(&self.connection) <= self.outer {
            // The savepoint still exists, but sqlx no longer counts it, so this rebuilds sqlx's private name for it.
            // If the statement fails, it aborts the caller's transaction. `open` can stay true, because `drop` finds
            // no level left to roll back.
            self.drain().await;
            let statement = format!("ROLLBACK TO SAVEPOINT _sqlx_savepoint_{}", self.outer);
            let _ = self.connection.execute(AssertSqlSafe(statement)).await;
        } else if tokio::time::timeout(STATEMENT_GRACE, self.drain()).await.is_ok() {
            self.queue_rollback();
            self.drain().await;
        }
    }

    /// Waits for the statements that have been sent or queued.
    async fn drain(&mut self) {
        while let Err(sqlx::Error::Database(_)) = self.connection.flush().await {}
    }

    /// Queues the rollback and the removal of the read-only default, without waiting, so that `drop` can call it. The
    /// statements run before any others on the connection, also if it returns to a pool.
    fn queue_rollback(&mut self) {
        if !mem::take(&mut self.open) {
            return;
        }
        let depth = Manager::get_transaction_depth(&self.connection);
        for _ in self.outer..depth {
            Manager::start_rollback(&mut self.connection);
        }
        if self.outer > 0 {
            return;
        }
        // Twice, because a request to cancel the application's statement can arrive late and hit one of these.
        for end in [if depth == 0 { "ROLLBACK; " } else { "" }, ""] {
            // Only `begin` queues its statement without waiting. If it has not finished, dropping it rolls back.
            let statement = format!("{end}BEGIN; {}; COMMIT AND CHAIN", self.lowering());
            if let Some(Ok(())) = start(&mut self.connection, Some(statement)).now_or_never() {
                Manager::start_rollback(&mut self.connection);
            }
        }
    }

    /// Returns the statement that evaluates [`lower_fence`] for this transaction.
    fn lowering(&self) -> String {
        format!("SELECT {}", lower_fence(&format!("'{}'", self.id)))
    }
}

impl Drop for Transaction<'_> {
    fn drop(&mut self) {
        self.queue_rollback();
    }
}

pub(crate) fn ended() -> Error {
    Error::WrongState(Detail::new(Mistake::HANDLER.explain(
        "the transaction ended early, through COMMIT, ROLLBACK, or a savepoint that failed or was canceled; use \
         savepoints and return their errors, or use Mode::Attempt for a handler that manages its own transactions",
    )))
}

fn start(connection: &mut PgConnection, statement: Option<String>) -> BoxFuture<'_, sqlx::Result<()>> {
    Manager::begin(connection, statement.map(|text| AssertSqlSafe(text).into_sql_str())).boxed()
}
