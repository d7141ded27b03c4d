use std::io::Write;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::http::StatusCode;
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::{Router, routing::post};
use futures_util::{StreamExt, stream};
use pg_idempotency::axum::{
    CaptureLayer, CurrentAttempt, IdempotencyLayer, Keyed, Mode, Resolution, Tx, resolve_attempt,
};
use pg_idempotency::{Error, Key};
use sqlx::postgres::PgPoolOptions;
use sqlx::{Executor, PgPool};
use tower_service::Service;

use crate::support::{Database, Gate, app, insert, keyed, send};

fn unknown() -> (u16, String) {
    (409, "outcome_unknown".into())
}

async fn write(pool: &PgPool, item: &str) {
    insert(&mut pool.acquire().await.unwrap(), item).await.unwrap();
}

#[tokio::test]
async fn wrong_setups_fail_before_the_handler_runs() {
    let database = Database::new(1).await;
    let handler = async || -> StatusCode { panic!("the handler ran") };
    let nobody = IdempotencyLayer::new(database.pool.clone(), |_| None::<i64>).mode(Mode::Attempt);
    for app in [
        Router::new().route("/", post(handler)).route_layer(database.attempt_layer()),
        Router::new().route("/", post(handler)).layer(CaptureLayer).layer(database.attempt_layer()),
        app(handler, nobody),
        app(async |_: CurrentAttempt| {}, database.layer()),
    ] {
        assert_eq!(send(&app, keyed("k")).await.problem(), (500, "configuration".into()));
    }
    let number = async |attempt: CurrentAttempt| attempt.number.to_string();
    assert_eq!(send(&app(number, database.attempt_layer()), keyed("k")).await.body, "1");
}

#[tokio::test]
async fn middleware_takes_part_in_the_outcome() {
    let (database, gate) = (Database::new(1).await, Gate::new());
    let (pool, inside) = (database.pool.clone(), gate.clone());
    let handler = async move || {
        inside.pass().await;
        write(&pool, "handler").await;
        StatusCode::CREATED
    };
    let routes = Router::new().route("/", post(handler)).route_layer(database.attempt_layer());

    // After a disconnect, middleware that commits still runs, and the response is not stored before it has.
    let (pool, commit) = (database.pool.clone(), Gate::new());
    let committing = commit.clone();
    let transaction = middleware::from_fn(move |request: Request, next: Next| {
        let (pool, commit, fails) = (pool.clone(), committing.clone(), request.headers().contains_key("fail"));
        async move {
            let response = next.run(request).await;
            commit.pass().await;
            write(&pool, "middleware").await;
            if fails { StatusCode::CONFLICT.into_response() } else { response }
        }
    });
    let (plain, app) = (routes.clone().layer(CaptureLayer), routes.clone().layer(transaction).layer(CaptureLayer));
    tokio::select! { _ = send(&app, keyed("gone")) => panic!(), () = gate.reached() => gate.open() }
    commit.reached().await;
    assert_eq!(send(&plain, keyed("gone")).await.problem(), (409, "in_progress".into()));
    commit.open();
    assert_eq!(database.settled("http:v1", "gone").await, "completed");
    assert_eq!(database.take_orders().await, ["handler", "middleware"]);

    gate.open();
    commit.open();
    assert_eq!(send(&app, keyed("replaced").header("fail", "yes")).await.status, 409);
    assert_eq!(send(&plain, keyed("replaced")).await.problem(), unknown());
    gate.reached().await;
    database.take_orders().await;

    // A timeout either cancels the handler, or responds while it runs.
    for (cancels, rows) in [(true, 0), (false, 1)] {
        let reached = gate.clone();
        let timeout = middleware::from_fn(move |request: Request, next: Next| {
            let reached = reached.clone();
            async move {
                let task = tokio::spawn(next.run(request));
                reached.reached().await;
                if cancels {
                    task.abort();
                }
                StatusCode::ACCEPTED
            }
        });
        assert_eq!(send(&routes.clone().layer(timeout).layer(CaptureLayer), keyed(cancels)).await.status, 202);
        if !cancels {
            assert_eq!(send(&plain, keyed(cancels)).await.problem(), (409, "in_progress".into()));
            gate.open();
        }
        assert_eq!(database.settled("http:v1", cancels).await, "unknown");
        assert_eq!(database.take_orders().await.len(), rows);
    }
}

#[tokio::test]
async fn disconnect_cancels_only_requests_without_a_key() {
    let (gate, ended) = (Gate::new(), Gate::new());
    let handler = {
        let (gate, ended) = (gate.clone(), ended.clone());
        async move || {
            gate.pass().await;
            ended.pass().await;
        }
    };
    let (plain, manual) = (post(handler.clone()), post(async move |_: Keyed<Body>| handler().await));
    let app = Router::new().route("/plain", plain).route("/", manual).layer(CaptureLayer);
    for request in [Request::post("/plain"), keyed("k")] {
        tokio::select! { _ = send(&app, request) => panic!(), () = gate.reached() => {} }
    }
    gate.0[1].add_permits(2);
    ended.reached().await;
    assert_eq!(gate.0[1].available_permits(), 1, "only one handler continues");
}

#[tokio::test]
async fn lease_is_renewed_on_a_separate_pool_up_to_the_limit() {
    let (database, gate) = (Database::new(1).await, Gate::new());
    let inside = gate.clone();
    let handler = async move |attempt: CurrentAttempt| {
        inside.pass().await;
        attempt.lease_lost().to_string()
    };
    let _busy = database.pool.acquire().await.unwrap();
    let layer = database.attempt_layer().operation("repeatable:v1");
    let record = |key| format!("FROM idempotency.find_attempt('ada', 'repeatable:v1', '{key}')");

    let renewing = app(handler.clone(), layer.clone().lease(Duration::from_millis(60)));
    let (first, ()) = tokio::join!(send(&renewing, keyed("renewed")), async {
        gate.reached().await;
        let until = database.text(&format!("SELECT lease_until {}", record("renewed"))).await;
        database.until(&format!("SELECT lease_until > '{until}' {}", record("renewed")), "true").await;
        gate.open();
    });
    assert_eq!(first.status, 200);

    let limited = app(handler, layer.attempt_timeout(Duration::from_millis(1)));
    let (first, ()) = tokio::join!(send(&limited, keyed("late")), async {
        database.until(&format!("SELECT state {}", record("late")), "unknown").await;
        assert_eq!(send(&limited, keyed("late")).await.problem(), unknown());
        gate.open();
    });
    let retry = send(&limited, keyed("late")).await;
    assert_eq!((&first.body[..], &retry.body[..], retry.replayed), (&b"true"[..], &b"true"[..], true));
}

#[tokio::test]
async fn first_request_takes_two_statements_and_a_replay_one() {
    let (database, statements) = (Database::new(1).await, Arc::new(AtomicUsize::new(0)));
    let (count, options) = (Arc::clone(&statements), (*database.pool.connect_options()).clone());
    let pool = PgPoolOptions::new().max_connections(1).after_release(move |_, _| {
        count.fetch_add(1, Relaxed);
        Box::pin(async { Ok(true) })
    });
    let pool = pool.connect_lazy_with(options);
    let counted = app(async || "paid", database.attempt_layer().attempt_pool(pool.clone()));
    for expected in [2, 1] {
        assert_eq!(send(&counted, keyed("k")).await.body, "paid");
        while pool.num_idle() == 0 {
            database.observer.execute("SELECT").await.unwrap();
        }
        assert_eq!(statements.swap(0, Relaxed), expected);
    }
}

#[tokio::test]
async fn stream_is_sent_as_it_is_produced() {
    let (database, gate) = (Database::new(1).await, Gate::new());
    let inside = gate.clone();
    let handler = async move |request: Request| {
        let end = request.headers().get("end").map(|end| end.to_str().unwrap().to_owned()).unwrap_or_default();
        let last = async move {
            inside.pass().await;
            match &*end {
                "error" => Err("broken"),
                "panic" => std::panic::resume_unwind(Box::new(())),
                _ => Ok(end),
            }
        };
        Body::from_stream(stream::iter([Ok("first ".into())]).chain(stream::once(last)))
    };
    let app = app(handler, database.attempt_layer().max_response_bytes(10));
    for (end, disconnects, status) in [
        ("last", false, 200),
        ("last", true, 200),
        ("oversized", false, 410),
        ("oversized", true, 410),
        ("error", false, 409),
        ("error", true, 409),
        ("panic", true, 409),
    ] {
        let key = format!("{end} {disconnects}");
        let response = app.clone().call(keyed(&key).header("end", end).body(Body::empty()).unwrap()).await.unwrap();
        let mut chunks = response.into_body().into_data_stream();
        assert_eq!(chunks.next().await.unwrap().unwrap(), "first ");
        gate.open();
        if disconnects {
            drop(chunks);
            database.settled("http:v1", &key).await;
        } else {
            let rest = axum::body::to_bytes(Body::from_stream(chunks), usize::MAX).await;
            assert_eq!(rest.ok(), (end != "error").then(|| end.into()));
        }
        let retry = send(&app, keyed(&key)).await;
        assert_eq!(retry.status, status, "{key}");
        assert!(if status == 409 { retry.problem() == unknown() } else { status == 410 || retry.body == "first last" });
    }
}

#[tokio::test]
async fn operator_resolves_an_unknown_key() {
    let database = Database::new(1).await;
    let handler = async |attempt: CurrentAttempt| {
        assert!(attempt.number > 1, "expected");
        "ran again"
    };
    let app = app(handler, database.attempt_layer());
    let resolve = async |key, resolution| {
        resolve_attempt(&database.pool, Key::new("ada", "http:v1", key), resolution, "checked").await
    };
    for key in ["paid", "unpaid"] {
        let panicking = app.clone();
        assert!(tokio::spawn(async move { send(&panicking, keyed(key)).await }).await.is_err());
        assert_eq!(database.settled("http:v1", key).await, "unknown");
    }
    assert!(matches!(resolve("paid", Resolution::respond(StatusCode::CONTINUE)).await, Err(Error::InvalidArgument(_))));
    resolve("paid", Resolution::respond((StatusCode::CREATED, [("location", "/7")], "ch_1"))).await.unwrap();
    assert!(matches!(resolve("paid", Resolution::RunAgain).await, Err(Error::WrongState(_))));
    let message = resolve("mistyped", Resolution::RunAgain).await.unwrap_err().to_string();
    assert!(message.ends_with("call. The key has no attempt. Check scope, operation and request_key."), "{message}");
    let retry = send(&app, keyed("paid")).await;
    assert_eq!((retry.status, &retry.body[..], retry.headers["location"].as_bytes()), (201, &b"ch_1"[..], &b"/7"[..]));

    resolve("unpaid", Resolution::RunAgain).await.unwrap();
    assert_eq!(send(&app, keyed("unpaid")).await.body, "ran again");
}

#[tokio::test]
async fn options_of_both_modes() {
    let database = Database::new(1).await;
    database.text(r#"idempotency.configure_operation('strict:v1', '{"transient_statuses": [423]}')"#).await;
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(b"errors").unwrap();
    let errors = ([("content-encoding", "gzip")], encoder.finish().unwrap());
    for (mode, failed) in [(Mode::Transaction, ""), (Mode::Attempt, "unknown")] {
        let layer = database.layer().mode(mode).operation("strict:v1");
        let state = async |name: &str, layer, response: Response| {
            let (key, response) = (format!("{mode:?} {name}"), Arc::new(std::sync::Mutex::new(Some(response))));
            let handler = async move |mut tx: Tx| {
                tx.execute("SELECT").await.unwrap();
                (pg_idempotency::axum::Commit, response.lock().unwrap().take().unwrap())
            };
            assert!(send(&app(handler, layer), keyed(&key)).await.status < 500);
            let record = format!("FROM idempotency.idempotency_record WHERE request_key = '{key}'");
            database.text(&format!("SELECT coalesce(http_status::text, state::text) {record}")).await
        };
        let reports_errors = layer.clone().is_failure(|response| response.body() == "errors");
        assert_eq!(state("gzip", reports_errors.clone(), errors.clone().into_response()).await, failed);
        assert_eq!(state("fine", reports_errors, "data".into_response()).await, "200");
        assert_eq!(state("panic", layer.clone().is_failure(|_| panic!("expected")), Response::default()).await, failed);
        for (status, expected) in [(StatusCode::LOCKED, failed), (StatusCode::FORBIDDEN, "410")] {
            assert_eq!(state(status.as_str(), layer.clone().store_body(false), status.into_response()).await, expected);
        }
        for key in ["", "a\0"] {
            let app = app(async |_: Tx| {}, layer.clone().key_from(move |_| Some(key.into())));
            assert_eq!(send(&app, Request::post("/")).await.problem(), (400, "invalid_key".into()));
        }
    }

    let cors = app(async || [("access-control-allow-origin", "a"), ("kept", "b")], database.attempt_layer());
    let (first, retry) = (send(&cors, keyed("cors")).await, send(&cors, keyed("cors")).await);
    let has = |name| (first.headers.contains_key(name), retry.headers.contains_key(name));
    assert_eq!((has("access-control-allow-origin"), has("kept")), ((true, false), (true, true)));
}
