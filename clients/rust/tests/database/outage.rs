//! The function `attempt` and routes in attempt mode, when the database is unavailable after the provider call.

use std::time::Duration;

use axum::http::StatusCode;
use futures_util::future::try_join_all;
use pg_idempotency::axum::{CurrentAttempt, IdempotencyLayer, Mode};
use pg_idempotency::{Completion, Error, Failure, attempt};
use sqlx::PgConnection;

use crate::proxy::Proxy;
use crate::support::{Database, Log, app, insert, key, keyed, send};

const WAITING: &str = "waiting for the database to store an outcome";

fn provider(outcome: &str) -> Result<Completion<String>, Failure> {
    match outcome {
        "completed" => Ok(Completion::new("ch_1".to_owned())),
        "refused" => Ok(Completion::refused("ch_1".to_owned())),
        "released" => Err(Failure::not_performed("rate limited")),
        _ => Err("no response".into()),
    }
}

#[tokio::test]
async fn known_outcome_outlasts_an_outage() {
    let database = Database::new(2).await;
    let proxy = Proxy::new(&database).await;
    for (name, outcome, meanwhile, state, error) in [
        ("response", "completed", None, "completed", None),
        ("refusal", "refused", None, "refused", None),
        ("release", "released", None, "released", Some("NotPerformed")),
        ("late response", "completed", Some("mark_attempt_unknown"), "completed", None),
        ("late release", "released", Some("mark_attempt_unknown"), "unknown", Some("NotPerformed")),
        ("stale", "completed", Some("release_attempt"), "released", Some("StaleAttempt")),
    ] {
        let (log, _guard) = Log::capture();
        let call = async |_| {
            proxy.fail();
            provider(outcome)
        };
        let restart = async {
            while log.count(WAITING) == 0 {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            if let Some(function) = meanwhile {
                let call = format!("idempotency.{function}(scope, operation, request_key, token, 'by the test')");
                database
                    .text(&format!("SELECT {call} FROM idempotency.find_attempt('ada', 'order:v1', '{name}')"))
                    .await;
            }
            proxy.restore();
            std::future::pending().await
        };
        let run = attempt(&proxy.pool, key(name), &(), call, async |tx, id| Ok(insert(tx, id).await.map(drop)?));
        let result = tokio::select! { result = run => result, never = restart => never };
        assert!(format!("{result:?}").contains(error.unwrap_or("Ok(")), "{name}: {result:?}");
        assert_eq!(database.settled("order:v1", name).await, state);
        assert_eq!(database.take_orders().await.len(), usize::from(state == "completed"));
        let line = format!(r#"{WAITING}: operation="order:v1" scope="ada" key="{name}" outcome="{outcome}""#);
        assert_eq!((log.count(&line), log.count("ch_1")), (1, 0));
    }
}

#[tokio::test]
async fn pool_of_dead_connections_is_replaced() {
    let database = Database::new(5).await;
    let proxy = Proxy::new(&database).await;
    for outcome in ["completed", "released"] {
        let call = async |_| {
            drop(try_join_all((0..5).map(|_| proxy.pool.acquire())).await?);
            while proxy.pool.num_idle() < 5 {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            proxy.fail();
            proxy.restore();
            provider(outcome)
        };
        let _ = attempt(&proxy.pool, key(outcome), &(), call, async |_, _| Ok(())).await;
        assert_eq!(database.settled("order:v1", outcome).await, outcome);
    }
}

#[tokio::test]
async fn wait_ends_with_the_lease() {
    let proxy = Proxy::new(&Database::new(1).await).await;
    let (log, _guard) = Log::capture();
    let call = async |_| {
        proxy.fail();
        provider("completed")
    };
    let short = key("k").lease(Duration::from_millis(500));
    let error = attempt(&proxy.pool, short, &(), call, async |_, _| panic!("record ran")).await.unwrap_err();
    assert!(matches!(error, Error::Unavailable(_)));
    assert_eq!((error.response::<String>().as_deref(), log.count("has no outcome")), (Some("ch_1"), 1));
}

/// With refused connections, every try lasts for the pool's `acquire_timeout`.
#[tokio::test]
async fn first_try_that_outlasts_the_wait_is_the_last() {
    let database = Database::new(1).await;
    let (proxy, lease) = (Proxy::new(&database).await, Duration::from_millis(100));
    let (log, _guard) = Log::capture_up_to(tracing::Level::DEBUG);
    let call = async |_| {
        proxy.fail();
        // This blocks the test's only thread during the first try.
        tokio::spawn(async move { std::thread::sleep(lease) });
        provider("completed")
    };
    let error = attempt(&proxy.pool, key("k").lease(lease), &(), call, async |_, _| Ok(())).await.unwrap_err();
    assert_eq!(error.response::<String>().as_deref(), Some("ch_1"));
    assert_eq!((log.count("could not end the attempt"), log.count("has no outcome")), (0, 1));
}

#[tokio::test]
async fn other_failures_do_not_wait() {
    let database = Database::new(1).await;
    let (log, _guard) = Log::capture();
    for (fault, outcome) in
        [("in call", "unknown"), ("in record", "completed"), ("closed", "completed"), ("closed", "released")]
    {
        let proxy = Proxy::new(&database).await;
        let call = async |_| {
            match fault {
                "in call" => proxy.fail(),
                "closed" => proxy.pool.close().await,
                _ => {}
            }
            provider(outcome)
        };
        let record = async |_: &mut PgConnection, _: &String| {
            proxy.fail();
            Ok(())
        };
        let error = attempt(&proxy.pool, key(format!("{fault} {outcome}")), &(), call, record).await.unwrap_err();
        assert_eq!((error.response::<String>().is_some(), log.count(WAITING)), (outcome == "completed", 0), "{fault}");
    }
}

#[tokio::test]
async fn route_responds_during_an_outage_and_stores_its_outcome_afterward() {
    let database = Database::new(1).await;
    let (log, _guard) = Log::capture();
    for (outcome, status) in [("completed", StatusCode::CREATED), ("released", StatusCode::TOO_MANY_REQUESTS)] {
        let proxy = Proxy::new(&database).await;
        let failing = proxy.clone();
        let handler = async move |attempt: CurrentAttempt| {
            if attempt.number > 1 {
                return StatusCode::CREATED;
            }
            failing.fail();
            if outcome == "released" {
                attempt.not_performed();
            }
            status
        };
        let app = app(handler, IdempotencyLayer::new(proxy.pool.clone(), |_| "ada").mode(Mode::Attempt));
        assert_eq!(send(&app, keyed(outcome)).await.status, status.as_u16());
        proxy.restore();
        assert_eq!(database.settled("http:v1", outcome).await, outcome);
        let retry = send(&app, keyed(outcome)).await;
        assert_eq!((retry.status, retry.replayed), (201, outcome == "completed"));
    }
    assert_eq!(log.count(WAITING), 2);
}
