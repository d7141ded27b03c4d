use std::collections::BTreeMap;
use std::time::Duration;

use pg_idempotency::{Completion, Error, Key, Message, attempt, consume, install, once};
use serde::Serialize;
use sqlx::{Executor, PgConnection};

use crate::support::{Database, insert, key};

async fn order(connection: &mut PgConnection) -> Result<i32, Error> {
    insert(connection, "lamp").await
}

#[tokio::test]
async fn retry_is_replayed_and_another_request_is_rejected() {
    let database = Database::new(1).await;
    let call = |request: u64| {
        let pool = database.pool.clone();
        // Spawning proves that the future is Send, which axum requires.
        tokio::spawn(async move {
            once(&pool, key("k"), &request, async |tx| Ok::<_, Error>((order(tx).await?, request))).await
        })
    };
    let (first, retry) = (call(u64::MAX).await.unwrap().unwrap(), call(u64::MAX).await.unwrap().unwrap());
    assert_eq!((first.response, first.replayed, first.http_status), ((1, u64::MAX), false, 200));
    assert_eq!((retry.response, retry.replayed), (first.response, true));
    assert!(matches!(call(u64::MAX - 1).await.unwrap(), Err(Error::RequestMismatch(_))));
    assert_eq!(database.take_orders().await, ["lamp"]);
}

#[tokio::test]
async fn refusal_is_stored() {
    let database = Database::new(1).await;
    for replayed in [false, true] {
        let refuse = async |_: &mut _| Ok::<_, Error>(Completion::refused(String::from("sold out")).http_status(402));
        let outcome = once(&database.pool, key("k"), &(), refuse).await.unwrap();
        assert_eq!((outcome.refused, outcome.replayed, outcome.http_status), (true, replayed, 402));
    }
}

#[tokio::test]
async fn failure_frees_the_key() {
    let Database { pool, .. } = &Database::new(1).await;
    let failing = once(pool, key("k"), &(), async |tx| {
        order(tx).await?;
        Err::<(), Box<dyn std::error::Error>>(std::fmt::Error.into())
    });
    assert!(failing.await.unwrap_err().is::<std::fmt::Error>());

    let ignoring = once(pool, key("k"), &(), async |tx| Ok::<_, Error>(tx.execute("SELECT 1 / 0").await.is_ok()));
    assert!(matches!(ignoring.await, Err(Error::Database(_))));

    // JSON has no NaN, so this response could never be replayed.
    let undecodable = once(pool, key("k"), &(), async |tx| order(tx).await.map(|_| f64::NAN));
    assert!(matches!(undecodable.await, Err(Error::Configuration(_))));

    let clone = pool.clone();
    let panic = async |_: &mut _| -> Result<(), Error> { panic!("expected") };
    assert!(tokio::spawn(async move { once(&clone, key("k"), &(), panic).await }).await.is_err());

    assert!(!once(pool, key("k"), &(), order).await.unwrap().replayed);
    assert_eq!(pool.fetch_all("TABLE orders").await.unwrap().len(), 1);
}

#[tokio::test]
async fn error_does_not_show_the_stored_response() {
    let database = Database::new(1).await;
    once(&database.pool, key("k"), &(), async |_| Ok::<_, Error>(String::from("secret"))).await.unwrap();
    let error = once(&database.pool, key("k"), &(), order).await.unwrap_err();
    assert!(matches!(error, Error::Configuration(_)) && !format!("{error:?}").contains("secret"));
}

#[tokio::test]
async fn open_transaction_gets_a_savepoint_and_holds_the_key() {
    let database = Database::new(2).await;
    let mut transaction = database.pool.begin().await.unwrap();
    let task = tokio::spawn(async move {
        assert!(once(&mut transaction, key("k"), &(), async |tx| insert(tx, "\0").await).await.is_err());
        once(&mut *transaction, key("k"), &(), async |tx| order(tx).await).await.unwrap();
        transaction
    });
    let transaction = task.await.unwrap();
    let concurrent = once(&database.pool, key("k").wait_timeout(Duration::ZERO), &(), order).await;
    assert!(matches!(concurrent, Err(Error::InProgress(_))));
    transaction.rollback().await.unwrap();
    assert!(database.take_orders().await.is_empty());
    assert!(!once(&database.pool, key("k"), &(), order).await.unwrap().replayed);
}

#[tokio::test]
async fn message_is_consumed_once() {
    let database = Database::new(1).await;
    let ignoring = consume(&database.pool, Message::new("mailer", 1), &7, async |tx| {
        let _ = tx.execute("SELECT 1 / 0").await;
        Ok::<_, Error>(())
    });
    assert!(ignoring.await.is_err());

    let deliver = async |id: i32, content: Option<i32>| {
        consume(&database.pool, Message::new("mailer", id), &content, async |tx| order(tx).await.map(drop)).await
    };
    assert!(deliver(1, Some(7)).await.unwrap() && !deliver(1, Some(7)).await.unwrap());
    assert!(matches!(deliver(1, Some(8)).await, Err(Error::RequestMismatch(_))));
    assert!(deliver(2, None).await.unwrap() && !deliver(2, None).await.unwrap());
    assert_eq!(database.text("idempotency.accept_message('mailer', '2')").await, "false");
    assert_eq!(database.take_orders().await.len(), 2);
}

#[tokio::test]
async fn installer_can_run_concurrently_and_takes_any_schema_name() {
    let Database { pool, .. } = &Database::new(2).await;
    let schema = "Keys \"$1\" 'é\\";
    tokio::try_join!(install(pool, schema), install(pool, schema)).unwrap();
    for (key, replayed) in [(key("k").schema(schema), false), (key("k").schema(schema), true), (key("k"), false)] {
        assert_eq!(once(pool, key, &(), order).await.unwrap().replayed, replayed);
    }
    assert!(matches!(once(pool, Key::new("", "order:v1", "k"), &(), order).await, Err(Error::InvalidArgument(_))));
}

#[derive(Serialize)]
enum Reading {
    Single(Option<f32>),
    Range(u128, f64),
    Series { values: BTreeMap<char, Vec<f64>> },
}

/// JSON has `null` for each of these numbers, so different requests would look the same.
#[tokio::test]
async fn request_with_a_number_that_json_lacks_is_rejected() {
    let Database { pool, .. } = &Database::new(1).await;
    let series = Reading::Series { values: [('a', vec![1.0, f64::NEG_INFINITY])].into() };
    for request in [Reading::Single(Some(f32::NAN)), Reading::Range(0, f64::INFINITY), series] {
        for result in [
            once(pool, key("once"), &request, order).await.map(drop),
            consume(pool, Message::new("s", 1), &request, async |_| Ok(())).await.map(drop),
            attempt(pool, key("attempt"), &request, async |_| Ok(()), async |_, _| Ok(())).await.map(drop),
        ] {
            assert!(matches!(&result, Err(Error::Configuration(it)) if it.to_string().contains("NaN")), "{result:?}");
        }
    }
}

#[tokio::test]
async fn request_with_null_and_finite_numbers_keeps_its_stored_form() {
    let database = Database::new(1).await;
    once(&database.pool, key("k"), &(Reading::Single(None), Reading::Range(1, 0.5)), order).await.unwrap();
    let stored = database.text("SELECT request FROM idempotency.idempotency_keys").await;
    assert_eq!(stored, r#"[{"Single": null}, {"Range": [1, 0.5]}]"#);
}

/// PostgreSQL reports no error for the `COMMIT` of an aborted transaction.
#[tokio::test]
async fn message_is_not_recorded_if_its_own_commit_discards_the_work() {
    let database = Database::new(1).await;
    for commit in ["COMMIT", "COMMIT AND CHAIN"] {
        let discarded = consume(&database.pool, Message::new("mailer", 1), &(), async |tx| {
            order(tx).await?;
            let _ = tx.execute("SELECT 1 / 0").await;
            Ok::<_, Error>(tx.execute(commit).await.map(drop)?)
        });
        assert!(matches!(discarded.await, Err(Error::WrongState(_))), "{commit}");
    }
    assert_eq!(database.text("idempotency.accept_message('mailer', '1')").await, "true");
}
