//! What a 4xx response does to the handler's writes. cases.rs has the statuses, and comparison.rs the generated handlers.

use std::panic::{AssertUnwindSafe, catch_unwind};

use axum::http::{Request, StatusCode};
use axum::{Json, middleware, response::Response};
use pg_idempotency::axum::{Commit, IdempotencyLayer, Mode, Rollback, Tx};
use pg_idempotency::{Error, configure_operation, once};
use sqlx::Executor;

use crate::support::{Database, Log, app, insert, key, keyed, send, send_body};

const ENTRY: &str = "troubleshooting.md#a-4xx-response-follows-a-write";
const RECORDS: &str = "SELECT count(*) FROM idempotency.idempotency_record";

/// The two ways to keep the writes of a 4xx response.
fn keeping(layer: IdempotencyLayer) -> [(IdempotencyLayer, Option<Commit>); 2] {
    [(layer.clone(), Some(Commit)), (layer.rollback_client_errors(false), None)]
}

async fn write_and_fail(tx: &mut Tx) {
    insert(tx, "failure").await.unwrap();
    tx.execute("SELECT 1 / 0").await.unwrap_err();
}

async fn with_transient_status(database: &Database, status: u16) -> IdempotencyLayer {
    let settings = serde_json::json!({"transient_statuses": [status]});
    configure_operation(&database.pool, "idempotency", "strict:v1", &settings).await.unwrap();
    database.layer().operation("strict:v1")
}

#[tokio::test]
async fn rejection_by_an_extractor_leaves_the_key_unused() {
    let database = Database::new(1).await;
    for (layer, commit) in keeping(database.layer()) {
        let app = app(async move |_: Tx, _: Json<u16>| (StatusCode::FORBIDDEN, commit, ()), layer);
        assert_eq!(send_body(&app, keyed("k"), "1").await.status, 415);
        assert_eq!(database.text(RECORDS).await, "0");
    }
}

#[tokio::test]
async fn commit_stores_a_response_without_writes() {
    let database = Database::new(1).await;
    let app = app(async |_: Tx| (StatusCode::FORBIDDEN, Commit, ()), database.layer());
    assert_eq!(send(&app, keyed("k")).await.status, 403);
    assert!(send(&app, keyed("k")).await.replayed);
}

#[tokio::test]
async fn option_stores_nothing_after_a_read() {
    let database = Database::new(1).await;
    let handler = async |mut tx: Tx| {
        tx.execute("SELECT FROM orders FOR UPDATE").await.unwrap();
        StatusCode::NOT_FOUND
    };
    assert_eq!(send(&app(handler, database.layer().rollback_client_errors(false)), keyed("k")).await.status, 404);
    assert_eq!(database.text(RECORDS).await, "0");
}

#[tokio::test]
async fn only_a_client_error_with_the_option_asks_for_writes() {
    let database = Database::new(1).await;
    let has_asked = async |layer, status: StatusCode| {
        send(&app(async move |mut tx: Tx| insert(&mut tx, "lamp").await.map(|_| status), layer), keyed(status)).await;
        let query = "SELECT bool_or(strpos(statement, $1) > 0) FROM pg_prepared_statements";
        sqlx::query_scalar::<_, bool>(query).bind("pg_locks").fetch_one(&database.pool).await.unwrap()
    };
    let keeping = || database.layer().rollback_client_errors(false);
    assert!(!has_asked(database.layer(), StatusCode::NOT_FOUND).await);
    assert!(!has_asked(keeping(), StatusCode::CREATED).await);
    assert!(has_asked(keeping(), StatusCode::FORBIDDEN).await);
}

#[tokio::test]
async fn required_route_needs_no_option() {
    let database = Database::new(1).await;
    for (index, commit) in [None, Some(Commit)].into_iter().enumerate() {
        let handler =
            async move |mut tx: Tx| insert(&mut tx, "failure").await.map(|_| (StatusCode::FORBIDDEN, commit, ()));
        assert_eq!(send(&app(handler, database.layer().required(true)), keyed(index)).await.status, 403);
        assert_eq!(database.take_orders().await.len(), usize::from(commit.is_some()));
    }
}

#[tokio::test]
async fn writes_that_a_failed_statement_has_lost_cause_500() {
    let (database, (log, _guard)) = (Database::new(1).await, Log::capture());
    for (layer, commit) in keeping(database.layer()) {
        let handler = async move |mut tx: Tx| {
            write_and_fail(&mut tx).await;
            (StatusCode::FORBIDDEN, commit, ())
        };
        for request in [keyed("k"), Request::post("/")] {
            assert_eq!(send(&app(handler, layer.clone()), request).await.problem(), (500, "configuration".into()));
        }
    }
    assert_eq!(log.count(ENTRY), 4);
    database.assert_no_open_transaction().await;
}

#[tokio::test]
async fn writes_that_a_panic_has_lost_cause_500() {
    let database = Database::new(1).await;
    for (layer, commit) in keeping(database.layer()) {
        let handler = async move |mut tx: Tx| {
            insert(&mut tx, "failure").await.unwrap();
            let fail = move || {
                let _held = tx;
                panic!("expected")
            };
            catch_unwind(AssertUnwindSafe(fail)).unwrap_err();
            (StatusCode::FORBIDDEN, commit, ())
        };
        for request in [keyed("k"), Request::post("/")] {
            assert_eq!(send(&app(handler, layer.clone()), request).await.problem(), (500, "configuration".into()));
        }
    }
    assert!(database.take_orders().await.is_empty());
}

#[tokio::test]
async fn writes_that_a_failed_commit_statement_has_lost_cause_500() {
    let database = Database::new(1).await;
    for (layer, commit) in keeping(database.layer()) {
        let handler = async move |mut tx: Tx| {
            insert(&mut tx, "failure").await.unwrap();
            tx.execute("COMMIT").await.unwrap_err();
            (StatusCode::FORBIDDEN, commit, ())
        };
        assert_eq!(send(&app(handler, layer), keyed("k")).await.problem(), (500, "wrong_state".into()));
    }
}

#[tokio::test]
async fn rollback_accepts_the_loss() {
    let database = Database::new(1).await;
    let handler = async |mut tx: Tx| {
        write_and_fail(&mut tx).await;
        (StatusCode::CONFLICT, Rollback, ())
    };
    assert_eq!(send(&app(handler, database.layer().rollback_client_errors(false)), keyed("k")).await.status, 409);
}

#[tokio::test]
async fn transient_status_rolls_back_without_an_error() {
    let database = Database::new(1).await;
    for (layer, commit) in keeping(with_transient_status(&database, 423).await) {
        for has_failed in [false, true] {
            let handler = async move |mut tx: Tx| {
                if has_failed {
                    write_and_fail(&mut tx).await
                } else {
                    drop(insert(&mut tx, "lamp").await)
                }
                (StatusCode::LOCKED, commit, ())
            };
            assert_eq!(send(&app(handler, layer.clone()), keyed("k")).await.status, 423, "{commit:?} {has_failed}");
        }
    }
    assert_eq!((database.take_orders().await.len(), database.text(RECORDS).await), (0, "0".into()));
    database.assert_no_open_transaction().await;
}

#[tokio::test]
async fn error_that_middleware_turns_into_a_success_rolls_back() {
    let database = Database::new(1).await;
    let handler = async |mut tx: Tx| {
        insert(&mut tx, "half").await?;
        once(&mut *tx, key(""), &(), async |_| Ok::<_, Error>(())).await
    };
    let succeed = middleware::map_response(async |response: Response| (StatusCode::OK, response));
    let app = app(axum::handler::Handler::layer(handler, succeed), database.layer());
    assert_eq!(send(&app, keyed("k")).await.status, 200);
    assert!(database.take_orders().await.is_empty());
}

async fn quote(mut tx: Tx, request: Request<axum::body::Body>) -> (StatusCode, Commit, &'static str) {
    insert(&mut tx, "failure").await.unwrap();
    (StatusCode::from_bytes(request.headers()["status"].as_bytes()).unwrap(), Commit, "hunter2")
}

#[tokio::test]
async fn secret_keeps_validation_errors_out_of_the_database() {
    let database = Database::new(1).await;
    for mode in [Mode::Transaction, Mode::Attempt] {
        let app = app(quote, database.layer().mode(mode).fingerprint_secret("secret").unwrap());
        for (status, retry_status) in [(400, 410), (422, 410), (403, 403)] {
            let request = || keyed(format!("{mode:?} {status}")).header("status", status);
            let (first, retry) = (send(&app, request()).await, send(&app, request()).await);
            assert_eq!((first.status, &first.body[..]), (status, &b"hunter2"[..]), "{mode:?}");
            assert_eq!((retry.status, retry.replayed), (retry_status, true), "{mode:?}");
            assert_eq!(database.take_orders().await, ["failure"]);
        }
    }
    let quoting = "SELECT string_agg(DISTINCT http_status::text, ',') FROM idempotency.idempotency_keys
        WHERE encode(decode(response->>'body', 'base64'), 'escape') LIKE '%hunter2%'";
    assert_eq!(database.text(quoting).await, "403");
}

#[tokio::test]
async fn secret_does_not_hide_a_transient_status() {
    let database = Database::new(1).await;
    let layer = with_transient_status(&database, 422).await.fingerprint_secret("secret").unwrap();
    for (mode, retry_status) in [(Mode::Transaction, 422), (Mode::Attempt, 409)] {
        let (app, request) = (app(quote, layer.clone().mode(mode)), || keyed(mode.as_str()).header("status", 422));
        assert_eq!(send(&app, request()).await.status, 422);
        assert_eq!(send(&app, request()).await.status, retry_status, "{mode:?}");
    }
}
