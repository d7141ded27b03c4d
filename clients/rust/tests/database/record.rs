//! A `record` that ends its transaction fails, in `attempt` as in the recovery.

use std::time::Duration;

use axum::BoxError;
use futures_util::FutureExt;
use pg_idempotency::axum::{Recovered, RecoveryOptions, Verdict, recover_attempts};
use pg_idempotency::{Error, Message, attempt, consume, once};
use sqlx::{Connection, Executor, PgConnection};

use crate::support::{Database, insert, key};

/// Writes before and after the step, and ignores every error.
async fn record(tx: &mut PgConnection, step: &'static str) -> Result<(), BoxError> {
    let _ = insert(tx, "before").await;
    if step == "failed savepoint" {
        let _ = tx.execute("SELECT 1 / 0").await;
        for _ in 0..4 {
            drop(tx.begin().await);
        }
    } else {
        let _ = tx.execute(step).await;
    }
    let _ = insert(tx, "after").await;
    Ok(())
}

async fn recover(database: &Database, step: &'static str) {
    let decide = async |_| Ok(Verdict::Recovered(Recovered::value(1)?.record(move |tx| Box::pin(record(tx, step)))));
    let timeout = Duration::from_millis(1);
    tokio::time::sleep(timeout).await;
    let options = RecoveryOptions::default().attempt_timeout(timeout);
    recover_attempts(&database.pool, "order:v1", decide, Duration::ZERO, options).await.unwrap();
}

/// `kept` is the number of rows that the failed `attempt` leaves. The failed recovery must leave none.
async fn check(database: &Database, step: &'static str, kept: usize) {
    let state = async |key| (database.settled("order:v1", key).await, database.take_orders().await.len());
    let pay = async |name, step| {
        attempt(&database.pool, key(name), &(), async |_| Ok(1), async |tx, _| record(tx, step).await).await
    };
    assert_eq!(pay("k", step).await.unwrap_err().response(), Some(1));
    assert_eq!(state("k").await, ("unknown".into(), kept), "{step} in attempt");
    recover(database, step).await;
    assert_eq!(state("k").await, ("unknown".into(), 0), "{step} in the recovery");

    let harmless = "SAVEPOINT s; RELEASE s";
    recover(database, harmless).await;
    assert_eq!(state("k").await, ("completed".into(), 2));
    pay("other", harmless).await.unwrap();
    assert_eq!(state("other").await, ("completed".into(), 2));
}

#[tokio::test]
async fn rollback_writes_nothing() {
    for step in ["ROLLBACK", "failed savepoint"] {
        check(&Database::new(1).await, step, 0).await;
    }
}

/// See docs/rust.md#attempt.
#[tokio::test]
async fn commit_keeps_the_earlier_row_only_in_attempt() {
    check(&Database::new(1).await, "COMMIT", 1).await;
}

#[tokio::test]
async fn record_of_attempt_can_choose_its_isolation_level() {
    let database = Database::new(1).await;
    let record = async |tx: &mut PgConnection, _: &i32| {
        tx.execute("SET TRANSACTION ISOLATION LEVEL SERIALIZABLE").await?;
        tx.execute("INSERT INTO orders (item) VALUES (current_setting('transaction_isolation'))").await?;
        Ok(())
    };
    attempt(&database.pool, key("k"), &(), async |_| Ok(1), record).await.unwrap();
    assert_eq!(database.take_orders().await, ["serializable"]);
}

/// See "Connection poolers" in the crate's README.
#[tokio::test]
async fn failed_savepoint_behind_a_pooler_keeps_the_later_row_only_in_attempt() {
    let database = Database::new(1).await;
    database.pool.set_connect_options((*database.pool.connect_options()).clone().extra_float_digits(None));
    check(&database, "failed savepoint", 1).await;
}

/// COMMIT would be a rollback after this statement, and would report no error.
#[tokio::test]
async fn failing_statement_that_was_left_running_fails_the_call() {
    let database = Database::new(1).await;
    let work = async |tx: &mut PgConnection| {
        insert(tx, "lamp").await?;
        let mut blocker = database.observer.begin().await?;
        blocker.execute("SELECT pg_advisory_xact_lock(2)").await?;
        assert!(tx.execute("SELECT pg_advisory_xact_lock(2); SELECT 1 / 0").now_or_never().is_none());
        blocker.commit().await?;
        Ok::<_, Error>(())
    };
    let is_its_error = |error: Error| format!("{error:?}").contains("22012");
    assert!(is_its_error(once(&database.pool, key("once"), &(), work).await.unwrap_err()));
    assert!(is_its_error(consume(&database.pool, Message::new("mailer", 1), &(), work).await.unwrap_err()));
    let paid = attempt(&database.pool, key("k"), &(), async |_| Ok(1), async |tx, _| Ok(work(tx).await?)).await;
    assert_eq!(paid.as_ref().unwrap_err().response(), Some(1));
    assert!(is_its_error(paid.unwrap_err()));
    assert!(database.take_orders().await.is_empty());
}
