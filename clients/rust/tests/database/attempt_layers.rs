//! Attempt mode together with other layers, and the resources of a layer.

use std::time::Duration;

use axum::http::StatusCode;
use axum::middleware;
use axum::response::Redirect;
use axum::{Router, routing::post};
use futures_util::future::join_all;
use pg_idempotency::axum::CaptureLayer;
use pg_idempotency::{Key, attempt};
use sqlx::Executor;

use crate::support::{Database, Gate, app, keyed, send};

#[tokio::test]
async fn success_that_middleware_replaces_with_a_redirect_is_not_stored() {
    let database = Database::new(1).await;
    let routes = Router::new().route("/", post(async || StatusCode::CREATED)).route_layer(database.attempt_layer());
    let failed_commit = middleware::map_response(async |_: axum::response::Response| Redirect::to("/error"));
    assert_eq!(send(&routes.clone().layer(failed_commit).layer(CaptureLayer), keyed("k")).await.status, 303);
    assert_eq!(database.settled("http:v1", "k").await, "unknown");
}

#[tokio::test]
async fn dropped_layer_closes_its_connections() {
    let database = Database::new(1).await;
    assert_eq!(send(&app(async || {}, database.attempt_layer()), keyed("k")).await.status, 200);
    let open = "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND application_name = 'app'";
    database.until(open, "0").await;
}

/// Returns a database in which a claim of a key that starts with `burst` waits for the advisory lock 1.
async fn blocking_database() -> Database {
    let database = Database::new(4).await;
    let block_claims = "CREATE FUNCTION block() RETURNS trigger LANGUAGE plpgsql SET lock_timeout = 0 AS
            'BEGIN PERFORM pg_advisory_xact_lock_shared(1); RETURN NEW; END';
        CREATE TRIGGER block BEFORE INSERT ON idempotency.idempotency_record FOR EACH ROW
            WHEN (NEW.request_key LIKE 'burst%') EXECUTE FUNCTION block()";
    database.observer.execute(block_claims).await.unwrap();
    database
}

/// Waits until the burst is blocked, and the lease of the key has been renewed after that.
async fn await_renewal(database: &Database, key: &str) {
    let blocked = "FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'advisory'";
    database.until(&format!("SELECT count(*) >= 3 {blocked}"), "true").await;
    // Twice, because the first renewal may have got its connection before the burst.
    for _ in 0..2 {
        let record = format!("FROM idempotency.find_attempt('ada', 'http:v1', '{key}')");
        let before = database.text(&format!("SELECT lease_until {record}")).await;
        database.until(&format!("SELECT lease_until > '{before}' {record}"), "true").await;
    }
}

#[tokio::test]
async fn burst_of_attempts_leaves_a_connection_for_renewals() {
    let (database, gate) = (blocking_database().await, Gate::new());
    let run = async |key: String, waits: bool| {
        let key = Key::new("ada", "http:v1", key).lease(Duration::from_millis(300));
        let call = async |_| {
            if waits {
                gate.pass().await;
            }
            Ok(1)
        };
        attempt(&database.pool, key, &1, call, async |_, _| Ok(())).await.unwrap();
    };
    let mut lock = database.observer.begin().await.unwrap();
    lock.execute("SELECT pg_advisory_xact_lock(1)").await.unwrap();
    let burst = async {
        gate.reached().await;
        join_all((0..8).map(|number| run(format!("burst {number}"), false))).await
    };
    let release = async {
        await_renewal(&database, "slow").await;
        lock.rollback().await.unwrap();
        gate.open();
    };
    tokio::join!(run("slow".into(), true), burst, release);
}

#[tokio::test]
async fn burst_of_claims_leaves_a_connection_for_renewals() {
    let (database, gate) = (blocking_database().await, Gate::new());
    let derived = database.attempt_layer().lease(Duration::from_millis(300));
    for (name, layer) in [("derived", derived.clone()), ("supplied", derived.attempt_pool(database.pool.clone()))] {
        let inside = gate.clone();
        let (slow, quick) = (app(async move || inside.pass().await, layer.clone()), app(async || {}, layer));
        let mut lock = database.observer.begin().await.unwrap();
        lock.execute("SELECT pg_advisory_xact_lock(1)").await.unwrap();
        let burst = async {
            gate.reached().await;
            join_all((0..8).map(|number| send(&quick, keyed(format!("burst {name} {number}"))))).await
        };
        let release = async {
            await_renewal(&database, name).await;
            lock.rollback().await.unwrap();
            gate.open();
        };
        let (_, responses, ()) = tokio::join!(send(&slow, keyed(name)), burst, release);
        assert!(responses.iter().all(|response| response.status == 200), "{name}: {responses:?}");
    }
}
