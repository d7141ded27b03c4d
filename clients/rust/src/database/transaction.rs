//! The transaction in which application code runs, for `once`, `consume`, `record` and `Tx`.
//!
//! That code gets a plain connection, so it can end the transaction: with `COMMIT` or `ROLLBACK`, or through sqlx,
//! which rolls back one level too many if a savepoint fails or is canceled. Its later statements would then commit
//! without the key. To prevent this, the session gets a read-only default until this transaction commits.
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

/// True if the session is not pooled, and `default_transaction_read_only` is `off` now and after a reset. A pooler does
/// not pass on the `extra_float_digits` that sqlx sends when it connects. Reading that setting's source is slow, so it
/// is skipped if `pg_idempotency.fence` is `down`, which shows that the session has passed before.
const CAN_SET_READ_ONLY: &str = "CASE \
    WHEN pg_catalog.current_setting('default_transaction_read_only') = 'on' \
        OR pg_catalog.current_setting('extra_float_digits') = '1' THEN false \
    WHEN pg_catalog.set_config('default_transaction_read_only', NULL, true) = 'on' THEN false \
    WHEN pg_catalog.current_setting('pg_idempotency.fence', true) = 'down' THEN true \
    ELSE EXISTS (SELECT FROM pg_catalog.pg_show_all_settings() \
        WHERE name = 'extra_float_digits' AND source = 'client') END";

/// Fails with SQLSTATE 42704 if an earlier message has begun the transaction, which `begin` would otherwise commit.
const REQUIRE_NEW: &str = "SELECT pg_catalog.current_setting('a transaction is already open') \
    WHERE pg_catalog.transaction_timestamp() <> pg_catalog.statement_timestamp()";

/// Looks for this transaction's write locks on tables other than the key's own. Rolling back a savepoint releases its
/// locks, so these belong to writes that `COMMIT` would keep. Returns no row if the transaction has ended.
const HAS_WRITTEN: &str = "SELECT EXISTS (SELECT FROM pg_catalog.pg_locks AS l \
    JOIN pg_catalog.pg_class AS c ON c.oid = coalesce(pg_catalog.pg_partition_root(l.relation), l.relation) \
    WHERE l.pid = pg_catalog.pg_backend_pid() AND l.mode IN ('RowExclusiveLock', 'AccessExclusiveLock') \
        AND c.relkind IN ('r', 'p', 'f') AND c.relname NOT IN ('idempotency_record', 'idempotency_late_transaction')) \
    WHERE pg_catalog.current_setting('pg_idempotency.open', true) = 'on'";

/// How long a rollback waits for a statement that the application has stopped waiting for.
const STATEMENT_GRACE: Duration = Duration::from_millis(250);

tokio::task_local! {
    /// True while this task runs application code in one of the crate's transactions.
    pub(crate) static IN_TRANSACTION: Cell<bool>;
}

/// Fails if `function` is called within application code that runs in one of the crate's transactions.
pub(crate) fn require_no_transaction(function: &str, reason: &str) -> Result<(), Error> {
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

/// Returns an SQL expression that resets the read-only default of the transaction `id`, with effect from the next
/// commit, or is null if there is none. Setting `off` instead would override an operator's later change.
pub(crate) fn reset_read_only_default(id: &str) -> String {
    format!(
        "CASE WHEN pg_catalog.current_setting('pg_idempotency.fence', true) = {id} \
         THEN pg_catalog.set_config('default_transaction_read_only', NULL, false) \
         || pg_catalog.set_config('pg_idempotency.fence', 'down', false) END"
    )
}

/// A transaction, or a savepoint in the caller's transaction. Dropping it rolls back.
/// `sqlx::Transaction` would release the connection after a failed `COMMIT`, still read-only.
///
/// Before [`commit`](Self::commit), a statement must evaluate [`reset_read_only_default`], and one must succeed after
/// the application's last statement, because `COMMIT` of an aborted transaction reports no error.
pub(crate) struct Transaction<'a> {
    connection: AnyConnection<'a>,
    /// Unique in this process. The setting `pg_idempotency.fence` holds it until the read-only default is reset.
    pub id: String,
    /// The number of sqlx transactions and savepoints around this one. Unless it is 0, this one is a savepoint.
    outer: usize,
    needs_rollback: bool,
    /// True if sqlx has ended the transaction, and `connection` has begun a substitute that must not commit.
    was_replaced: bool,
}

impl<'a> Transaction<'a> {
    /// Starts a transaction with the statement `begin`, or a savepoint if sqlx already has a transaction.
    /// If possible, a new transaction first commits the session's read-only default, so that no rollback undoes it.
    pub async fn begin(connection: AnyConnection<'a>, begin: &str) -> Result<Self, Error> {
        static COUNT: AtomicU64 = AtomicU64::new(0);
        let id = COUNT.fetch_add(1, Ordering::Relaxed).to_string();
        let outer = Manager::get_transaction_depth(&connection);
        // The chained transaction keeps the isolation level and the access mode of the first one.
        let statement = (outer == 0).then(|| {
            format!(
                "{begin}; {REQUIRE_NEW}; SELECT pg_catalog.set_config('default_transaction_read_only', 'on', false), \
                 pg_catalog.set_config('pg_idempotency.fence', '{id}', false) WHERE {CAN_SET_READ_ONLY}; \
                 COMMIT AND CHAIN; SET LOCAL pg_idempotency.open = on"
            )
        });
        let mut transaction = Self { connection, id, outer, needs_rollback: true, was_replaced: false };
        match send_begin(&mut transaction.connection, statement).await.map_err(Error::from) {
            // The error of `REQUIRE_NEW`.
            Err(error) if outer == 0 && error.has_sqlstate("42704") => Err(Mistake::HANDLER.error(
                "the connection was in a transaction that sqlx did not begin, which is now rolled back; call begin() \
                 instead of sending BEGIN",
            )),
            result => result.map(|()| transaction),
        }
    }

    /// Returns the connection for the next statement. If sqlx has ended the transaction, begins another that never
    /// commits. Unlike the read-only default, this works with a pooler.
    pub fn connection(&mut self) -> &mut PgConnection {
        // A try fails only by consuming the error of an earlier statement, so a later one can succeed. The limit keeps
        // this loop, which never yields, from running indefinitely.
        for _ in 0..16 {
            if self.connection.is_in_transaction() {
                break;
            }
            self.was_replaced = true;
            let mut begin = send_begin(&mut self.connection, None);
            if (&mut begin).now_or_never().is_none() {
                // BEGIN is queued. The future is leaked, because dropping it would queue a rollback.
                mem::forget(begin);
            }
        }
        &mut self.connection
    }

    pub fn connection_ref(&self) -> &PgConnection {
        &self.connection
    }

    /// Returns the connection, unless sqlx has left this transaction or is still in a savepoint of it.
    pub fn require_intact(&mut self) -> Result<&mut PgConnection, Error> {
        if self.was_replaced || Manager::get_transaction_depth(&self.connection) != self.outer + 1 {
            return Err(ended_early());
        }
        Ok(&mut self.connection)
    }

    /// Resets the read-only default. Fails if application code has aborted or ended this outermost transaction.
    pub async fn verify_and_reset(&mut self) -> Result<(), Error> {
        let reset = self.reset_statement();
        let check = format!("{reset} WHERE pg_catalog.current_setting('pg_idempotency.open', true) = 'on'");
        self.require_intact()?.fetch_optional(AssertSqlSafe(check)).await?.map(drop).ok_or_else(ended_early)
    }

    /// Asks whether application code has written. Fails if it has aborted or ended this outermost transaction.
    pub async fn has_written(&mut self) -> Result<bool, Error> {
        sqlx::query_scalar(HAS_WRITTEN).fetch_optional(self.require_intact()?).await?.ok_or_else(ended_early)
    }

    /// Makes the server close the connection at the next error after the transaction is aborted, such as that of a
    /// savepoint. The first error is reported normally; it aborts the subtransaction, which restores the setting.
    /// This has no effect after the application has rolled back to a savepoint, which starts another subtransaction.
    pub async fn close_if_aborted(&mut self) -> Result<(), Error> {
        // Not in the caller's transaction, whose connection must stay open.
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
        self.require_intact()?.execute(AssertSqlSafe(declare)).await?;
        Ok(())
    }

    /// Gives the recovery's `record` callback the defenses that `consume` has. Call `allow_commit` after it.
    pub async fn guard_record_callback(&mut self) -> Result<(), Error> {
        let has_default = sqlx::query("SELECT WHERE pg_catalog.current_setting('pg_idempotency.fence', true) = $1");
        if has_default.bind(&self.id).fetch_optional(self.require_intact()?).await?.is_none() {
            self.close_if_aborted().await?;
        }
        self.forbid_commit().await
    }

    /// Reverses `forbid_commit`. Fails if application code has aborted or ended the transaction.
    pub async fn allow_commit(&mut self) -> Result<(), Error> {
        let close = format!("CLOSE pg_idempotency_{}", self.outer);
        match self.require_intact()?.execute(AssertSqlSafe(close)).await.map_err(Error::from) {
            // invalid_cursor_name: the cursor has ended with its transaction.
            Err(error) if error.has_sqlstate("34000") => Err(ended_early()),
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
        let result = async { Ok(Manager::commit(self.require_intact()?).await?) }.await;
        match result {
            Ok(()) => self.needs_rollback = false,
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
            // A failure aborts the caller's transaction. Either way, `drop` finds no level left to roll back.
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

    /// Queues the rollback and the reset of the read-only default, without waiting, so that `drop` can call it. The
    /// statements run before any others on the connection, also if it returns to a pool.
    fn queue_rollback(&mut self) {
        if !mem::take(&mut self.needs_rollback) {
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
        self.queue_reset(/* roll_back_first */ depth == 0);
        self.queue_reset(/* roll_back_first */ false);
    }

    /// Queues a transaction that resets the read-only default. It is passed off as a `BEGIN`, the only statement that
    /// sqlx queues without waiting. The empty chained transaction is rolled back here, or by dropping the future.
    fn queue_reset(&mut self, roll_back_first: bool) {
        let rollback = if roll_back_first { "ROLLBACK; " } else { "" };
        let statement = format!("{rollback}BEGIN; {}; COMMIT AND CHAIN", self.reset_statement());
        if let Some(Ok(())) = send_begin(&mut self.connection, Some(statement)).now_or_never() {
            Manager::start_rollback(&mut self.connection);
        }
    }

    fn reset_statement(&self) -> String {
        format!("SELECT {}", reset_read_only_default(&format!("'{}'", self.id)))
    }
}

impl Drop for Transaction<'_> {
    fn drop(&mut self) {
        self.queue_rollback();
    }
}

pub(crate) fn ended_early() -> Error {
    Error::WrongState(Detail::new(Mistake::HANDLER.explain(
        "the transaction ended early, through COMMIT, ROLLBACK, or a savepoint that failed or was canceled; use \
         savepoints and return their errors, or use Mode::Attempt for a handler that manages its own transactions",
    )))
}

fn send_begin(connection: &mut PgConnection, statement: Option<String>) -> BoxFuture<'_, sqlx::Result<()>> {
    Manager::begin(connection, statement.map(|text| AssertSqlSafe(text).into_sql_str())).boxed()
}
