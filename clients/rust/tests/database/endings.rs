//! Requests that fail after their handler has returned a success.

use std::time::Duration;

use axum::body::Body;
use futures_util::stream;
use pg_idempotency::axum::{Mode, Tx};
use sqlx::Executor;
use tokio::sync::mpsc;
use tower_service::Service;

use crate::support::{Database, app, keyed, send};

#[tokio::test]
async fn failed_commit_is_no_success_and_skips_after_commit() {
    let database = Database::new(1).await;
    database.observer.execute("CREATE TABLE seats (number int UNIQUE INITIALLY DEFERRED)").await.unwrap();
    let (sender, runs) = mpsc::unbounded_channel();
    let handler = async move |mut tx: Tx| {
        (&mut *tx).execute("INSERT INTO seats VALUES (1), (1)").await.unwrap();
        tx.after_commit(async move { sender.send(()).unwrap() });
    };
    assert_eq!(send(&app(handler, database.layer().mode(Mode::Transaction)), keyed("k")).await.status, 500);
    assert!(runs.is_empty(), "after_commit has run");
}

#[tokio::test]
async fn stalled_stream_without_a_client_is_dropped_after_attempt_timeout() {
    let database = Database::new(1).await;
    let (sender, mut producers) = mpsc::unbounded_channel();
    let handler = async move || {
        let (producer, mut chunks) = mpsc::channel::<std::io::Result<String>>(1);
        sender.send(producer).unwrap();
        Body::from_stream(stream::poll_fn(move |context| chunks.poll_recv(context)))
    };
    let mut app = app(handler, database.attempt_layer().attempt_timeout(Duration::from_millis(100)));
    drop(app.call(keyed("k").body(Body::empty()).unwrap()).await.unwrap());
    let producer = producers.recv().await.unwrap();
    tokio::time::timeout(Duration::from_secs(60), producer.closed()).await.unwrap();
    assert_eq!(database.settled("http:v1", "k").await, "unknown");
}
