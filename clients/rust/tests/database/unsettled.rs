//! A run that follows one with an unknown outcome, and what failed runs write to the logs.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::body::Body;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::{Router, middleware};
use futures_util::stream;
use pg_idempotency::axum::{CaptureLayer, CurrentAttempt, IdempotencyLayer, Resolution, resolve_attempt};
use pg_idempotency::{Attempt, Completion, Error, Failure, Key, attempt};
use sqlx::{Connection, Executor, PgConnection, postgres::PgConnectOptions};

use crate::support::{Database, Gate, Log, Received, app, keyed, send};

const NO_OUTCOME: &str = "idempotency key has no outcome";
const TRANSIENT: &str = r#"
    SELECT idempotency.configure_operation('repeatable:v1', '{"transient_statuses": [423]}');
    SELECT idempotency.configure_operation('strict:v1', '{"transient_statuses": [423]}')"#;

/// Follows the header "plan": a status, and words. The body is `may_have_acted`.
pub fn planned(layer: IdempotencyLayer) -> Router {
    let handler = async |attempt: CurrentAttempt, headers: HeaderMap| {
        let plan = headers["plan"].to_str().unwrap();
        plan.contains("not_performed").then(|| attempt.not_performed());
        plan.contains("provider_responded").then(|| attempt.provider_responded());
        let text = attempt.may_have_acted().to_string();
        let body = if plan.contains("stream") {
            Body::from_stream(stream::iter([std::io::Result::Ok(text)]))
        } else {
            text.into()
        };
        (plan[..3].parse::<StatusCode>().unwrap(), body)
    };
    app(handler, layer)
}

pub async fn run(app: &Router, key: &str, plan: &str) -> Received {
    send(app, keyed(key).header("plan", plan)).await
}

#[tokio::test]
async fn later_run_cannot_hide_an_earlier_one() {
    let (database, (log, _guard)) = (Database::new(1).await, Log::capture());
    database.observer.execute(TRANSIENT).await.unwrap();
    let layer = database.attempt_layer().operation("repeatable:v1").is_failure(|response| response.status() == 418);
    let app = planned(layer);
    for (plan, state, warnings) in [
        ("409", "unknown", 2),
        ("404 stream", "unknown", 2),
        ("429 not_performed", "unknown", 2),
        ("418", "unknown", 2),
        ("423", "unknown", 2),
        ("402 provider_responded", "completed", 1),
        ("423 provider_responded", "released", 2),
        ("503 not_performed", "released", 2),
        ("408", "released", 2),
        ("201", "completed", 1),
    ] {
        assert_eq!(run(&app, plan, "500").await.body, "false");
        let second = run(&app, plan, plan).await;
        assert_eq!(database.settled("repeatable:v1", plan).await, state, "{plan}");
        if state == "unknown" {
            assert_eq!(second.problem(), (409, "outcome_unknown".into()), "{plan}");
            assert_eq!(run(&app, plan, "201").await, second, "{plan}");
        } else {
            assert_eq!((second.status.to_string(), &second.body[..]), (plan[..3].into(), &b"true"[..]), "{plan}");
        }
        assert_eq!(log.count(&format!("key={plan:?}")), warnings, "{plan}");
    }

    // A run that does nothing leaves may_have_acted as it was. A verdict clears it.
    for (plan, expected) in
        [("429 not_performed", "false"), ("500", "false"), ("503 not_performed", "true"), ("500", "true")]
    {
        assert_eq!(run(&app, "k", plan).await.body, expected);
    }
    assert_eq!(log.count(r#"key="k""#), 3);
    resolve_attempt(&database.pool, Key::new("ada", "repeatable:v1", "k"), Resolution::RunAgain, "none").await.unwrap();
    assert_eq!(run(&app, "k", "409").await.body, "false");
    assert_eq!(database.settled("repeatable:v1", "k").await, "completed");
}

#[tokio::test]
async fn refusal_that_middleware_creates_cannot_hide_an_earlier_run() {
    let database = Database::new(1).await;
    let map_error = middleware::map_response(async |response: Response| match response.status().as_u16() {
        599 => (StatusCode::CONFLICT, [("access-control-allow-origin", "*")], "sold out").into_response(),
        _ => response,
    });
    let app = planned(database.attempt_layer().operation("repeatable:v1")).layer(map_error).layer(CaptureLayer);
    for plan in ["599", "599 not_performed", "599 stream"] {
        run(&app, plan, "500").await;
        let second = run(&app, plan, plan).await;
        assert_eq!(second.problem(), (409, "outcome_unknown".into()));
        assert_eq!(second.headers["access-control-allow-origin"], "*");
        assert_eq!(database.settled("repeatable:v1", plan).await, "unknown");
    }
}

#[tokio::test]
async fn handler_does_not_run_if_earlier_runs_cannot_be_read() {
    let database = Database::new(1).await;
    let app = planned(database.attempt_layer().operation("repeatable:v1"));
    run(&app, "k", "500").await;
    let core = async |call| {
        attempt(&database.pool, Key::new("ada", "repeatable:v1", "core"), &(), async |_| call, async |_, _| Ok(()))
            .await
    };
    core(Err("timeout".into())).await.unwrap_err();
    let replace = "ALTER FUNCTION idempotency.attempt_may_have_acted RENAME TO hidden;
        CREATE FUNCTION idempotency.attempt_may_have_acted(text, text, text, uuid, OUT may_have_acted bool)
            LANGUAGE plpgsql AS 'BEGIN RAISE division_by_zero; END'";
    database.observer.execute(replace).await.unwrap();
    assert_eq!(run(&app, "k", "201").await.status, 500);
    assert!(matches!(core(Ok(())).await, Err(Error::Database(_))));
    for key in ["k", "core"] {
        assert_eq!(database.settled("repeatable:v1", key).await, "released");
    }
}

#[tokio::test]
async fn warning_is_escaped_and_logged_once() {
    let (database, gate, (log, _guard)) = (Database::new(1).await, Gate::new(), Log::capture());
    let inside = gate.clone();
    let handler = async move || {
        inside.pass().await;
        (StatusCode::BAD_GATEWAY, "secret")
    };
    let name = "a\"\n\u{1b}\u{7f}é😀";
    let layer = database.attempt_layer().attempt_timeout(Duration::from_millis(1));
    let app = app(handler, layer.key_from(move |_| Some(name.into())));
    tokio::join!(send(&app, keyed("")), async {
        database.until("SELECT state FROM idempotency.idempotency_keys", "unknown").await;
        gate.open();
    });
    assert_eq!(send(&app, keyed("")).await.status, 409);
    let key = r#"operation="http:v1" scope="ada" key="a\"\n\u001b\u007f\u00e9\ud83d\ude00""#;
    assert_eq!(log.count(&format!(r#"{NO_OUTCOME}: {key} reason="the handler exceeded attempt_timeout""#)), 1);
    assert_eq!((log.count(NO_OUTCOME), log.count("secret")), (1, 0));
}

#[tokio::test]
async fn canceled_call_ends_at_once_unless_it_has_a_task() {
    let (database, gate, (log, _guard)) = (Database::new(1).await, Gate::new(), Log::capture());
    let pay = |operation, name| {
        let (pool, gate) = (database.pool.clone(), gate.clone());
        let key = Key::new("ada", operation, name).lease(Duration::from_secs(3600));
        let call = async move |_| {
            gate.pass().await;
            Ok(())
        };
        async move { attempt(&pool, key, &(), call, async |_, _| Ok(())).await }
    };
    for (operation, state) in [("charge:v1", "unknown"), ("repeatable:v1", "released")] {
        tokio::select! { _ = pay(operation, "dropped") => panic!(), () = gate.reached() => {} }
        assert_eq!(database.settled(operation, "dropped").await, state);
    }
    tokio::select! { _ = tokio::spawn(pay("charge:v1", "spawned")) => panic!(), () = gate.reached() => gate.open() }
    assert_eq!(database.settled("charge:v1", "spawned").await, "completed");
    assert_eq!((log.count(r#"key="dropped" reason="the call was canceled"#), log.count(NO_OUTCOME)), (2, 2));
}

#[tokio::test]
async fn ordinary_outcomes_cause_no_error_in_the_server() {
    let database = Database::new(1).await;
    database.observer.execute(TRANSIENT).await.unwrap();
    let default = planned(database.attempt_layer());
    run(&default, "freed", "429 not_performed").await;
    assert_eq!(run(&default, "freed", "201").await.body, "false");
    database.text("idempotency.begin_attempt('ada', 'charge:v1', 'twice', 'null', '1 hour')").await;
    let key = Key::new("ada", "charge:v1", "twice");
    let second = attempt(&database.pool, key, &(), async |_| Ok(()), async |_, _| Ok(())).await;
    assert!(matches!(second, Err(Error::InProgress(_))));
    for (operation, failed) in [("strict:v1", "unknown"), ("repeatable:v1", "released")] {
        for store_body in [true, false] {
            let app = planned(database.attempt_layer().operation(operation).store_body(store_body));
            for (plan, state) in [("201", "completed"), ("404", "completed"), ("500", failed), ("423", failed)] {
                let key = format!("{plan} {store_body}");
                assert_eq!(run(&app, &key, plan).await.status.to_string(), plan);
                assert_eq!(database.settled(operation, &key).await, state, "{operation} {key}");
                run(&app, &key, "409").await;
                assert_eq!(database.settled(operation, &key).await, state.replace("released", "unknown"));
            }
        }
        let seen = Arc::new(Mutex::new(Vec::new()));
        let call = async |name, result: Result<Completion<()>, Failure>| {
            let call = async |current: Attempt| {
                seen.lock().unwrap().push(current.may_have_acted());
                result
            };
            attempt(&database.pool, Key::new("ada", operation, name), &(), call, async |_, _| Ok(())).await
        };
        call("failed", Err(Failure::not_performed("429"))).await.unwrap_err();
        call("failed", Err("timeout".into())).await.unwrap_err();
        assert_eq!(database.settled(operation, "failed").await, failed);
        let transient = call("transient", Ok(Completion::refused(()).http_status(423))).await.unwrap_err();
        assert!(matches!(transient, Error::TransientStatus(_)) && transient.response::<()>().is_some());
        assert_eq!(database.settled(operation, "transient").await, failed);
        assert_eq!(call("transient", Ok(Completion::new(()))).await.is_ok(), failed == "released");
        assert_eq!(*seen.lock().unwrap(), [false, false, false, true][..3 + usize::from(failed == "released")]);
    }

    // A session reports its statistics when it ends.
    let name = database.text("current_database()").await;
    tokio::join!(database.pool.close(), database.observer.close());
    let mut server = PgConnection::connect_with(&PgConnectOptions::new()).await.unwrap();
    let sessions = || sqlx::query_scalar("SELECT count(*) > 0 FROM pg_stat_activity WHERE datname = $1").bind(&name);
    while sessions().fetch_one(&mut server).await.unwrap() {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let rollbacks = sqlx::query_scalar::<_, i64>("SELECT xact_rollback FROM pg_stat_database WHERE datname = $1");
    assert_eq!(rollbacks.bind(&name).fetch_one(&mut server).await.unwrap(), 0);
}

#[tokio::test]
async fn only_unknown_keys_and_repeated_runs_read_the_contract() {
    let database = Database::new(1).await;
    let replace = "ALTER FUNCTION idempotency.needs_reconciliation RENAME TO hidden;
        CREATE FUNCTION idempotency.needs_reconciliation(text) RETURNS bool
            LANGUAGE plpgsql AS 'BEGIN RAISE serialization_failure; END'";
    database.observer.execute(replace).await.unwrap();
    let apps = ["mail:v1", "repeatable:v1"].map(|operation| planned(database.attempt_layer().operation(operation)));
    for app in &apps {
        for (key, plan, status) in [("a", "201", 201), ("a", "201", 201), ("b", "502", 502), ("b", "201", 503)] {
            assert_eq!(run(app, key, plan).await.status, status);
        }
    }
    assert_eq!(database.settled("repeatable:v1", "b").await, "released");
}

#[tokio::test]
async fn core_function_without_reconciliation() {
    let Database { pool, .. } = &Database::new(1).await;
    let call = async |operation, result: Result<Completion<()>, Failure>| {
        attempt(pool, Key::new("ada", operation, "k"), &(), async |_| result, async |_, _| Ok(())).await
    };
    for operation in ["mail:v1", "repeatable:v1"] {
        let settings = serde_json::json!({"retention": "7 days", "reconcile": false});
        pg_idempotency::configure_operation(pool, "idempotency", operation, &settings).await.unwrap();
        call(operation, Err("timeout".into())).await.unwrap_err();
    }
    assert!(matches!(call("mail:v1", Ok(Completion::new(()))).await, Err(Error::OutcomeUnknown(_))));
    assert!(call("repeatable:v1", Ok(Completion::refused(()))).await.unwrap().refused);
}
