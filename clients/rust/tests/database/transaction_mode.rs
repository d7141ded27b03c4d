use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use axum::body::{Body, Bytes};
use axum::extract::{DefaultBodyLimit, FromRequestParts, Request};
use axum::http::{StatusCode, request::Parts};
use axum::middleware::{self, Next};
use axum::{RequestExt, Router, routing::post};
use futures_util::{FutureExt, stream};
use pg_idempotency::Error;
use pg_idempotency::axum::{IdempotencyLayer, Mode, Scope, Tx, UnusedTransaction};
use sqlx::Executor;

use crate::support::{Database, Log, app, insert, keyed, send, send_body};

async fn order(mut tx: Tx, body: Bytes) -> Result<Bytes, Error> {
    insert(&mut tx, "lamp").await.map(|_| body)
}

#[derive(Clone)]
struct User(uuid::Uuid);

impl<S: Sync> FromRequestParts<S> for User {
    type Rejection = StatusCode;

    async fn from_request_parts(request: &mut Parts, _: &S) -> Result<Self, StatusCode> {
        let user = request.headers.get("user").map(|_| Self(uuid::Uuid::max())).ok_or(StatusCode::UNAUTHORIZED)?;
        request.extensions.insert(user.clone());
        Ok(user)
    }
}

#[tokio::test]
async fn task_that_outlives_the_handler_commits_nothing() {
    let database = Database::new(1).await;
    let detached = async |mut tx: Tx| drop(tokio::spawn(async move { insert(&mut tx, "half").await }));
    for request in [keyed("k"), Request::post("/")] {
        assert_eq!(send(&app(detached, database.layer()), request).await.problem(), (500, "configuration".into()));
    }
    database.assert_no_open_transaction().await;
    assert!(database.take_orders().await.is_empty());
}

#[tokio::test]
async fn writes_around_the_key_are_noticed() {
    let (database, (log, _guard)) = (Database::new(1).await, Log::capture());
    let scope = |request: &Parts| request.extensions.get().map_or(Scope::UNPROTECTED, |User(id)| id.into());
    let layer = IdempotencyLayer::new(database.pool.clone(), scope).mode(Mode::Transaction);
    let (strict, request) =
        (layer.clone().unused_transaction(UnusedTransaction::Error), || keyed("k").header("user", 1));
    let late = async |tx, _: User| order(tx, Bytes::new()).await;
    assert_eq!(send(&app(late, strict.clone()), request()).await.problem(), (500, "configuration".into()));
    assert_eq!(send(&app(async |_: User, tx| order(tx, Bytes::new()).await, strict), request()).await.status, 200);
    assert_eq!(database.text("SELECT scope FROM idempotency.idempotency_record").await, uuid::Uuid::max().to_string());
    assert_eq!(database.take_orders().await.len(), 1);
    for mode in [Mode::Transaction, Mode::Attempt] {
        let layer = IdempotencyLayer::new(database.pool.clone(), scope).mode(mode);
        assert_eq!(send(&app(late, layer), request()).await.status, 200);
    }
    assert_eq!(log.count("WARN pg_idempotency::http::options: an idempotency key was ignored"), 2);
    database.take_orders().await;

    let retry = middleware::from_fn(async |request: Request, next: Next| {
        let copy = Request::from_parts(request.into_parts().0, ());
        next.clone().run(copy.clone().map(|()| Body::empty())).await;
        next.run(copy.map(|()| Body::empty())).await;
    });
    let retrying = Router::new().route("/", post(order)).layer(retry).layer(database.layer());
    assert_eq!(send(&retrying, keyed("retried")).await.problem(), (500, "configuration".into()));

    let ending = async |mut tx: Tx| {
        tx.execute("ROLLBACK").await?;
        order(tx, Bytes::new()).await
    };
    for request in [keyed("ended"), Request::post("/")] {
        assert_eq!(send(&app(ending, database.layer()), request).await.problem(), (500, "wrong_state".into()));
    }
    assert!(database.take_orders().await.is_empty());
}

#[tokio::test]
async fn key_does_not_change_how_a_body_is_read() {
    let (database, chunks) = (Database::new(1).await, Arc::new(AtomicUsize::new(0)));
    let body = || {
        let chunks = Arc::clone(&chunks);
        let chunk = move |_| {
            chunks.fetch_add(1, Relaxed);
            Ok::<_, Error>("xxxxxxxx")
        };
        Body::from_stream(stream::iter((0..8).map(chunk)))
    };
    let guarded = app(async |_: User, tx, body| order(tx, body).await, database.layer().max_request_bytes(10));
    assert_eq!((send_body(&guarded, keyed("k"), body()).await.status, chunks.load(Relaxed)), (401, 0));
    assert_eq!(send_body(&guarded, keyed("k").header("user", 1), body()).await.status, 413);
    assert_eq!(send_body(&guarded, Request::post("/").header("user", 1), body()).await.body.len(), 64);

    for mode in [Mode::Transaction, Mode::Attempt] {
        let limit = middleware::map_request(async |request: Request| request.with_limited_body());
        let limited = app(order, database.layer().mode(mode)).layer(limit).layer(DefaultBodyLimit::max(20));
        let plain = send_body(&limited, Request::post("/"), body()).await;
        assert_eq!((plain.status, send_body(&limited, keyed("k"), body()).await), (413, plain));
    }

    // A signature check reads the body first, and an inner layer raises the limit.
    let verify = middleware::map_request(async |request: Request| {
        let (parts, body) = request.into_parts();
        Request::from_parts(parts, Body::from(axum::body::to_bytes(body, 100).await.unwrap()))
    });
    let signed = Router::new().route("/", post(order)).layer(verify).layer(database.layer());
    let signed = signed.layer(database.layer().max_request_bytes(10));
    assert_eq!(send_body(&signed, keyed("k"), body()).await.body.len(), 64);
    assert!(send_body(&signed, keyed("k"), "x".repeat(64)).await.replayed);
    assert_eq!(send_body(&signed, keyed("k"), "y".repeat(64)).await.status, 422);
}

#[tokio::test]
async fn request_that_waits_or_has_ended_holds_nothing() {
    let database = Database::new(1).await;
    let ordering = app(order, database.layer());
    for request in [keyed("slow"), Request::post("/")] {
        let upload = send_body(&ordering, request, Body::from_stream(stream::pending::<Result<Bytes, Error>>()));
        tokio::select! {
            biased;
            _ = upload => panic!("the upload ended"),
            response = send(&ordering, Request::post("/")) => assert_eq!(response.status, 200),
        }
    }
    database.take_orders().await;

    // The response of a timeout leaves while the handler's statement is still blocked.
    let mut lock = database.observer.begin().await.unwrap();
    lock.execute("SELECT pg_advisory_xact_lock(1)").await.unwrap();
    let timed_out = async |mut tx: Tx| {
        insert(&mut tx, "lamp").await.unwrap();
        assert!(tx.execute("SELECT pg_advisory_xact_lock(1)").now_or_never().is_none());
        StatusCode::GATEWAY_TIMEOUT
    };
    assert_eq!(send(&app(timed_out, database.layer()), keyed("k")).await.status, 504);
    lock.rollback().await.unwrap();
    database.assert_no_open_transaction().await;
    assert!(database.take_orders().await.is_empty());
}

#[cfg(feature = "executor")]
#[tokio::test]
async fn tx_is_an_executor_and_can_be_acquired() {
    async fn write(executor: impl sqlx::PgExecutor<'_>) -> Result<(), Error> {
        Ok(sqlx::query("INSERT INTO orders (item) VALUES ('executor')").execute(executor).await.map(drop)?)
    }

    let database = Database::new(1).await;
    let handler = async |mut tx: Tx| {
        write(&mut tx).await?;
        pg_idempotency::once(&mut tx, crate::support::key("inner"), &(), async |tx| insert(tx, "acquire").await)
            .await
            .map(drop)
    };
    let app = app(handler, database.layer().unused_transaction(UnusedTransaction::Error));
    assert_eq!(send(&app, keyed("k")).await.status, 200);
    assert_eq!(database.take_orders().await, ["executor", "acquire"]);
}
