//! Injects a fault at every step of generated handlers that ignore all errors. A success must have exactly the
//! handler's rows, a failure none, and the connection must return to the pool as it was.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use pg_idempotency::axum::{Mode, Tx};
use pg_idempotency::{Error, Key, Message, consume, once};
use sqlx::{Connection, Executor, PgConnection, PgPool};
use tokio::sync::Notify;

use crate::support::{Database, Random, app, insert, key, keyed, send};

#[derive(Clone, Copy, Debug, PartialEq)]
enum Step {
    Write,
    CommittedSavepoint,
    RolledBackSavepoint,
    NestedOnce,
    // The faults:
    Commit,
    Rollback,
    RollbackAndBegin,
    FailedSavepoints,
    CanceledSavepoint,
    LeakedSavepoint,
    SecondBegin,
    Disconnect,
    DisconnectInStatement,
    Panic,
    LostConnection,
    /// A retry on a second connection.
    Retry,
    ParallelTransaction,
}
use Step::*;

const STEPS: [Step; 4] = [Write, CommittedSavepoint, RolledBackSavepoint, NestedOnce];
const HARMLESS: [Step; 2] = [Retry, ParallelTransaction];
const INTERRUPTIONS: [Step; 6] =
    [FailedSavepoints, LeakedSavepoint, Disconnect, DisconnectInStatement, Panic, LostConnection];
const ENDS: [Step; 5] = [Commit, Rollback, RollbackAndBegin, CanceledSavepoint, SecondBegin];

#[derive(Clone, Copy, Debug)]
enum Entry {
    Route,
    Once,
    Consume,
}

#[derive(Clone)]
struct Handler {
    entry: Entry,
    name: String,
    steps: Vec<Step>,
    observer: PgPool,
    disconnect: Arc<Notify>,
}

impl Handler {
    async fn step(&self, connection: &mut PgConnection, index: usize) -> Result<(), Error> {
        match self.steps[index] {
            Write => _ = insert(connection, "row").await?,
            step @ (CommittedSavepoint | RolledBackSavepoint) => {
                let mut savepoint = connection.begin().await?;
                insert(&mut savepoint, "row").await?;
                if step == CommittedSavepoint {
                    savepoint.commit().await?;
                }
            }
            NestedOnce => {
                _ = once(connection, key(format!("{}/{index}", self.name)), &(), async |tx| insert(tx, "row").await)
                    .await?;
            }
            Commit => _ = connection.execute("COMMIT").await?,
            Rollback => _ = connection.execute("ROLLBACK").await?,
            RollbackAndBegin => _ = connection.execute("ROLLBACK; BEGIN").await?,
            FailedSavepoints => {
                let _ = connection.execute("SELECT 1 / 0").await;
                for _ in 0..4 {
                    drop(connection.begin().await);
                }
            }
            CanceledSavepoint => {
                let mut lock = self.observer.begin().await?;
                lock.execute("SELECT pg_advisory_xact_lock(2)").await?;
                // The savepoint waits behind this statement, so it cannot finish before it is dropped.
                connection.ping().await?;
                drop(connection.execute("SELECT pg_advisory_xact_lock_shared(2)").now_or_never());
                drop(connection.begin().now_or_never());
                lock.rollback().await?;
            }
            LeakedSavepoint => std::mem::forget(connection.begin().await?),
            SecondBegin => drop(connection.begin_with("BEGIN").await?),
            step @ (Disconnect | DisconnectInStatement) => {
                if step == DisconnectInStatement {
                    drop(connection.execute("INSERT INTO orders (item) VALUES ('late')").now_or_never());
                }
                self.disconnect.notify_one();
                std::future::pending::<()>().await;
            }
            Panic => std::panic::resume_unwind(Box::new(())),
            LostConnection => _ = connection.execute("SELECT pg_terminate_backend(pg_backend_pid())").await?,
            Retry => {
                let retry = Self { steps: vec![Write], ..self.clone() };
                assert!(!retry.call(self.observer.clone()).await, "a concurrent retry succeeded");
            }
            ParallelTransaction => _ = self.observer.execute("BEGIN; SELECT txid_current(); COMMIT").await?,
        }
        Ok(())
    }

    async fn work(&self, connection: &mut PgConnection) -> Result<(), Error> {
        for index in 0..self.steps.len() {
            let _ = self.step(connection, index).await;
        }
        Ok(())
    }

    /// Returns true if the caller sees a success.
    fn call(self, pool: PgPool) -> futures_util::future::BoxFuture<'static, bool> {
        Box::pin(async move {
            let work = async |connection: &mut PgConnection| self.work(connection).await;
            match self.entry {
                Entry::Route => {
                    let layer = pg_idempotency::axum::IdempotencyLayer::new(pool, |_| "ada").mode(Mode::Transaction);
                    let request = keyed(&self.name);
                    send(&app(async move |mut tx: Tx| self.work(&mut tx).await, layer), request).await.status == 200
                }
                Entry::Once => {
                    let key = Key::new("ada", "outer:v1", &self.name).wait_timeout(Duration::ZERO);
                    once(&pool, key, &(), work).await.is_ok()
                }
                Entry::Consume => {
                    consume(&pool, Message::new("mailer", &self.name).wait_timeout(Duration::ZERO), &(), work)
                        .await
                        .is_ok()
                }
            }
        })
    }
}

async fn check(database: &Database, seed: u64, steps: &[Step], faults: &[Step]) {
    let mut random = Random(seed);
    for entry in [Entry::Route, Entry::Once, Entry::Consume] {
        for &fault in faults {
            let clean = [vec![Write], random.several(steps), vec![Write]].concat();
            let rows = clean.iter().filter(|step| **step != RolledBackSavepoint).count();
            for position in 0..=clean.len() {
                let mut steps = clean.clone();
                steps.insert(position, fault);
                let name = format!("{entry:?} {steps:?}").replace(',', "");
                let (observer, disconnect) = (database.observer.clone(), Arc::default());
                let handler = Handler { entry, name: name.clone(), steps, observer, disconnect };
                let observe = async |handler: Handler| {
                    let disconnect = Arc::clone(&handler.disconnect);
                    let call = handler.call(database.pool.clone());
                    let task = tokio::spawn(async move {
                        tokio::select! { succeeded = call => succeeded, () = disconnect.notified() => false }
                    });
                    let succeeded = task.await.unwrap_or(false);
                    database.assert_no_open_transaction().await;
                    (succeeded, database.take_orders().await.len())
                };
                let succeeds = HARMLESS.contains(&fault);
                assert_eq!(observe(handler.clone()).await, (succeeds, if succeeds { rows } else { 0 }), "{name}");
                // A closed connection may hold its key until its server process has ended.
                let others = "FROM pg_locks JOIN pg_stat_activity USING (pid) WHERE datname = current_database()";
                database
                    .until(
                        &format!(
                            "SELECT count(*) {others} AND locktype = 'transactionid' AND application_name = 'app'"
                        ),
                        "0",
                    )
                    .await;
                let retry = observe(Handler { steps: clean.clone(), ..handler }).await;
                assert_eq!(retry, (true, if succeeds { 0 } else { rows }), "the retry of {name}");
            }
        }
    }
}

#[tokio::test]
async fn work_commits_once_or_not_at_all() {
    check(&Database::new(1).await, 1, &STEPS, &[&HARMLESS[..], &INTERRUPTIONS, &ENDS].concat()).await;
}

/// Without the parameter, the crate treats the connection like a pooler's, and keeps no session state on it.
#[tokio::test]
async fn work_commits_once_or_not_at_all_behind_a_pooler() {
    let database = Database::new(1).await;
    database.pool.set_connect_options((*database.pool.connect_options()).clone().extra_float_digits(None));
    // A savepoint that was rolled back still exists, and defeats the defense against failed savepoints.
    check(
        &database,
        2,
        &[Write, CommittedSavepoint, NestedOnce],
        &[FailedSavepoints, LeakedSavepoint, DisconnectInStatement],
    )
    .await;

    let canceled = async |mut tx: Tx| {
        drop(tx.execute("SELECT pg_sleep(0.01)").now_or_never());
        drop(tx.begin_with("BEGIN").await);
        insert(&mut tx, "late").await.map(drop)
    };
    let response = send(&app(canceled, database.layer().mode(Mode::Transaction)), keyed("k")).await;
    assert_eq!((response.problem(), database.take_orders().await.len()), ((500, "wrong_state".into()), 0));
    let query: sqlx::query::QueryScalar<_, Option<String>, _> =
        sqlx::query_scalar("SELECT current_setting('pg_idempotency.fence', true)");
    assert_eq!(query.fetch_one(&database.pool).await.unwrap(), None);
}

#[tokio::test]
async fn callers_connection_and_transaction_stay_usable() {
    let database = Database::new(1).await;
    let mut connection = database.pool.acquire().await.unwrap();
    let failing = async |tx: &mut PgConnection| {
        let _ = tx.execute("SELECT 1 / 0").await;
        drop(tx.begin().await);
        tx.ping().await.or(Ok::<_, Error>(()))?;
        let _ = insert(tx, "late").await;
        Ok::<_, Error>(())
    };
    assert!(matches!(once(&mut connection, key("k"), &(), failing).await, Err(Error::WrongState(_))));

    let mut transaction = connection.begin().await.unwrap();
    insert(&mut transaction, "before").await.unwrap();
    assert!(matches!(once(&mut transaction, key("k"), &(), failing).await, Err(Error::WrongState(_))));
    let message = Message::new("mailer", 1);
    assert!(matches!(consume(&mut transaction, message, &(), failing).await, Err(Error::WrongState(_))));
    transaction.commit().await.unwrap();
    assert_eq!(database.take_orders().await, ["before"]);

    // The crate does not reset a read-only default that the application has set.
    connection.execute("SET default_transaction_read_only = on").await.unwrap();
    assert!(once(&mut connection, key("k"), &(), async |tx| insert(tx, "row").await).await.is_err());
    assert!(insert(&mut connection, "row").await.is_err());
}

#[tokio::test]
async fn only_a_temporary_failure_advises_a_retry() {
    let detail = async |app, status| {
        let response = send(&app, keyed("k")).await;
        assert_eq!(response.status, status);
        String::from_utf8_lossy(&response.body).into_owned()
    };
    let without_layer = axum::Router::new().fallback(async |_: Tx| {});
    assert!(!detail(without_layer, 500).await.contains("retry"));
    let timed_out = axum::Router::new().fallback(async || pg_idempotency::Error::from(sqlx::Error::PoolTimedOut));
    assert!(detail(timed_out, 503).await.contains("retry with the same key"));
}
