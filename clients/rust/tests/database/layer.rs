use std::time::Duration;

use axum::body::Body;
use axum::extract::{FromRequestParts, Request, State};
use axum::http::{StatusCode, request::Parts};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::{any, get, post};
use axum::{Router, handler::Handler};
use futures_util::{future, stream};
use pg_idempotency::Error;
use pg_idempotency::axum::{IdempotencyLayer, IsolationLevel, Keyed, Mode, Scope, Tx, UnusedTransaction};
use sqlx::{Executor, PgPool};
use tower_service::Service;

use crate::support::{Database, Log, insert, keyed, send};

async fn order(mut tx: Tx) -> Result<String, Error> {
    Ok(insert(&mut tx, "lamp").await?.to_string())
}

fn app<T: 'static>(handler: impl Handler<T, ()>, layer: IdempotencyLayer) -> Router {
    Router::new().route("/", any(handler)).route_layer(layer)
}

fn configuration() -> (u16, String) {
    (500, "configuration".into())
}

/// A permission check that queries the database.
struct Admin;

impl FromRequestParts<PgPool> for Admin {
    type Rejection = StatusCode;

    async fn from_request_parts(request: &mut Parts, pool: &PgPool) -> Result<Self, StatusCode> {
        pool.execute("SELECT").await.unwrap();
        request.headers.get("admin").map(|_| Self).ok_or(StatusCode::FORBIDDEN)
    }
}

#[tokio::test]
async fn earlier_extractors_check_replays_and_can_use_the_pool() {
    let database = Database::new(1).await;
    let app = Router::new().route("/", post(async |_: Admin, tx| order(tx).await));
    let app = app.route_layer(database.layer()).with_state(database.pool.clone());
    for replayed in [false, true] {
        assert_eq!(send(&app, keyed("k")).await.status, 403);
        let response = send(&app, keyed("k").header("admin", "yes")).await;
        assert_eq!((response.status, response.replayed), (200, replayed));
    }
}

#[tokio::test]
async fn unprotected_scope_ignores_the_key() {
    let database = Database::new(1).await;
    let guests = || IdempotencyLayer::new(database.pool.clone(), |_| Scope::UNPROTECTED).mode(Mode::Transaction);
    for key in ["k", "k", "a,b"] {
        assert_eq!(send(&app(order, guests()), keyed(key)).await.status, 200);
    }
    assert_eq!(database.take_orders().await.len(), 3);

    let nobody = IdempotencyLayer::new(database.pool.clone(), |_| None::<i64>).mode(Mode::Transaction);
    let long = IdempotencyLayer::new(database.pool.clone(), |_| "x".repeat(256)).mode(Mode::Transaction);
    for layer in [guests().required(true), guests().scope_setting("app.tenant"), nobody, long] {
        assert_eq!(send(&app(order, layer), keyed("k")).await.problem(), configuration());
    }
    assert!(database.take_orders().await.is_empty());
}

#[tokio::test]
async fn mistakes_name_their_troubleshooting_entry() {
    let (database, (log, _guard)) = (Database::new(1).await, Log::capture());
    send(&app(order, database.layer().schema("missing")), keyed("k")).await;
    assert_eq!(log.count("to schema(). See troubleshooting.md#a-function-is-not-found in the manual."), 1);
}

#[tokio::test]
async fn unused_transaction_is_reported() {
    let (database, (log, _guard)) = (Database::new(2).await, Log::capture());
    let routes = |layer| {
        let own_pool = async |State(pool): State<PgPool>, _: Tx| drop(pool.execute("SELECT").await);
        let routes = Router::new().route("/unused/{id}", post(own_pool)).route("/untaken/{id}", post(async || {}));
        let routes = routes.route("/used/{id}", post(order)).route("/attempt/{id}", post(async |_: Keyed<Body>| {}));
        routes.route_layer(layer).with_state(database.pool.clone())
    };
    for (action, status, warnings) in
        [(UnusedTransaction::Ignore, 200, 0), (UnusedTransaction::Warn, 200, 2), (UnusedTransaction::Error, 500, 2)]
    {
        let app = routes(database.layer().unused_transaction(action));
        for (route, status) in [("unused", status), ("untaken", status), ("used", 200), ("attempt", 200)] {
            for id in 0..2 {
                let path = format!("/{route}/{id}");
                assert_eq!(send(&app, keyed(format!("{action:?}{path}")).uri(&path)).await.status, status, "{path}");
            }
        }
        assert_eq!(log.count("WARN pg_idempotency"), warnings);
    }
    assert_eq!(log.count("route=\"/unused/{id}\""), 1);
}

#[tokio::test]
async fn wrong_setups_fail_before_any_write() {
    let database = Database::new(1).await;
    let take_early = middleware::from_fn(async |tx: Tx, request: Request, next: Next| {
        drop(tx);
        next.run(request).await
    });
    for app in [
        Router::new().route("/", post(order)),
        app(async |_: Tx, tx| order(tx).await, database.layer()),
        app(async |tx, _: Keyed<Body>| order(tx).await, database.layer()),
        app(order, database.layer()).layer(take_early).layer(database.layer()),
    ] {
        assert_eq!(send(&app, keyed("k")).await.problem(), configuration());
    }
    assert!(database.take_orders().await.is_empty());
}

#[tokio::test]
async fn ended_transaction_never_reports_success() {
    let database = Database::new(1).await;
    let roll_back = async |mut tx: Tx| {
        insert(&mut tx, "lamp").await.unwrap();
        tx.execute("ROLLBACK").await.unwrap();
    };
    let app = app(roll_back, database.layer());
    for request in [keyed("k"), Request::post("/")] {
        assert_eq!(send(&app, request).await.problem(), (500, "wrong_state".into()));
    }
}

#[tokio::test]
async fn inner_middleware_shares_the_transaction_and_transforms_the_response_once() {
    let database = Database::new(1).await;
    let wrap = middleware::from_fn(async |mut tx: Tx, request: Request, next: Next| {
        insert(&mut tx, "audit").await.unwrap();
        drop(tx);
        next.run(request).await
    });
    let quote = middleware::map_response(async |response: Response| {
        format!("{:?}", axum::body::to_bytes(response.into_body(), 100).await.unwrap())
    });
    let app = Router::new().route("/", post(order)).layer(wrap).layer(quote).layer(database.layer());
    for _ in 0..2 {
        assert_eq!(send(&app, keyed("k")).await.body, "b\"2\"");
    }
    assert_eq!(database.take_orders().await, ["audit", "lamp"]);
}

#[tokio::test]
async fn transaction_options_apply_with_and_without_a_key() {
    let database = Database::new(1).await;
    let show = async |mut tx: Tx| -> String {
        let query = "SELECT current_setting('app.tenant') || ' ' || current_setting('transaction_isolation')";
        sqlx::query_scalar(query).fetch_one(&mut *tx).await.unwrap()
    };
    let app = app(show, database.layer().scope_setting("app.tenant").isolation_level(IsolationLevel::Serializable));
    for request in [keyed("k"), Request::post("/"), Request::get("/")] {
        assert_eq!(send(&app, request).await.body, "ada serializable");
    }
    let left = sqlx::query_scalar::<_, String>("SELECT current_setting('app.tenant')").fetch_one(&database.pool).await;
    assert_eq!(left.unwrap(), "");
}

#[tokio::test]
async fn response_to_get_is_streamed_after_commit() {
    let database = Database::new(1).await;
    let events = async |tx| {
        order(tx).await.unwrap();
        Body::from_stream(stream::pending::<Result<String, Error>>())
    };
    let mut app = Router::<()>::new().route("/", get(events)).route_layer(database.layer());
    assert_eq!(app.call(Request::new(Body::empty())).await.unwrap().status(), 200);
    assert_eq!(database.take_orders().await, ["lamp"]);
}

#[tokio::test]
async fn kept_transaction_times_out_and_rolls_back() {
    let database = Database::new(1).await;
    let (sender, mut receiver) = tokio::sync::mpsc::unbounded_channel();
    let keep = async move |mut tx: Tx, request: Request| {
        insert(&mut tx, "lamp").await.unwrap();
        sender.send((tx, request)).unwrap();
        // With a body of known size, the layer would reject the request at once.
        Body::from_stream(stream::empty::<Result<String, Error>>())
    };
    let response = send(&app(keep, database.layer().response_timeout(Duration::from_millis(1))), keyed("k")).await;
    assert_eq!(response.problem(), (500, "response_not_stored".into()));
    let (tx, _request) = receiver.recv().await.unwrap();
    drop(tx);
    database.assert_no_open_transaction().await;
    assert!(database.take_orders().await.is_empty());

    let empty_chunks = async |_: Tx| Body::from_stream(stream::repeat_with(|| Ok::<_, Error>("")));
    let layer = database.layer().response_timeout(Duration::from_millis(1));
    assert_eq!(send(&app(empty_chunks, layer), keyed("k")).await.status, 500);
}

#[tokio::test]
async fn after_commit_sees_the_rows_and_cannot_fail_the_request() {
    let database = Database::new(1).await;
    let pool = database.pool.clone();
    let handler = async move |mut tx: Tx| {
        tx.after_commit(future::lazy(|_| panic!("expected")));
        tx.after_commit(async move { drop(pool.execute("UPDATE orders SET item = 'announced'").await) });
        order(tx).await
    };
    assert_eq!(send(&app(handler, database.layer()), keyed("k")).await.status, 200);
    assert_eq!(database.take_orders().await, ["announced"]);
}

#[tokio::test]
async fn only_unacceptable_values_become_400_and_causes_are_logged() {
    let (database, (log, _guard)) = (Database::new(1).await, Log::capture());
    for (sqlstate, status) in [("22P02", 400), ("22001", 400), ("22012", 500), ("2200H", 500), ("40P01", 503)] {
        let raise = format!("DO $$BEGIN RAISE 'cause {sqlstate}' USING ERRCODE = '{sqlstate}'; END$$");
        let error = Error::from(database.pool.execute(sqlx::AssertSqlSafe(raise)).await.unwrap_err());
        assert_eq!(error.into_response().status(), status);
        assert_eq!(log.count(&format!("cause {sqlstate}")), 1);
    }
}

#[tokio::test]
async fn invalid_key_names_the_rule() {
    let app = Router::new().route("/", post(async |request: Keyed<Body>| request.key));
    assert_eq!(send(&app, keyed(r#" "a\"\\b" "#)).await.body, r#"a"\b"#);
    for (request, rule) in [
        (Request::post("/"), "is required"),
        (keyed("a").header("Idempotency-Key", "a"), "is repeated"),
        (keyed("\"\""), "is empty"),
        (keyed("a,b"), "a comma"),
        (keyed("aé"), "0xC3"),
        (keyed("a\tb"), "0x09"),
        (keyed("\"a"), "quotation mark"),
        (keyed(r#""a\n""#), "invalid escape"),
        (keyed(r#""a\""#), "invalid escape"),
    ] {
        let response = send(&app, request).await;
        assert_eq!(response.problem(), (400, "invalid_key".into()));
        assert!(String::from_utf8_lossy(&response.body).contains(rule), "{response:?}");
    }
}
