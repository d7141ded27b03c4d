//! The Rust worker on a sqlx pool, and the axum application. See processes.py.

use std::cell::Cell;
use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::LazyLock;
use std::{env, io};

use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, State};
use axum::http::{HeaderMap, Method, StatusCode, Uri};
use axum::{Json, Router, routing::post};
use base64::prelude::{BASE64_STANDARD, Engine};
use pg_idempotency::axum::{CaptureLayer, IdempotencyLayer, Mode, Tx};
use pg_idempotency::{Error, Key, Message, attempt, consume, once};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use sqlx::postgres::{PgConnectOptions, PgRow};
use sqlx::{PgConnection, PgExecutor, PgPool, Row};

static SQL: LazyLock<HashMap<String, String>> =
    LazyLock::new(|| serde_json::from_str(include_str!("statements.json")).unwrap());

type Created = (StatusCode, Json<Value>);

async fn row(database: impl PgExecutor<'_>, name: &str, values: &[&str]) -> PgRow {
    let statement = values.iter().fold(sqlx::query(SQL[name].as_str()), |statement, value| statement.bind(value));
    statement.fetch_one(database).await.unwrap()
}

async fn insert(database: impl PgExecutor<'_>, order: &Value) -> Value {
    json!({"id": row(database, "insert", &[order["item"].as_str().unwrap()]).await.get::<i32, _>(0)})
}

fn stored(row: &PgRow) -> Option<Value> {
    (row.get::<&str, _>("state") != "acquired").then(|| serde_json::from_str(row.get("response")).unwrap())
}

async fn consume_by_hand(
    pool: &PgPool,
    key: &str,
    request: &Value,
    work: impl AsyncFnOnce(&mut PgConnection) -> Value,
) {
    let mut tx = pool.begin().await.unwrap();
    if row(&mut *tx, "accept", &[key, &encode(request)]).await.get(0) {
        work(&mut tx).await;
    }
    tx.commit().await.unwrap();
}

/// `order` runs only for a new key.
async fn once_by_hand(pool: &PgPool, key: &str, request: &Value, order: impl FnOnce() -> Value) -> Value {
    let mut tx = pool.begin().await.unwrap();
    let response = match stored(&row(&mut *tx, "reserve", &[key, &encode(request)]).await) {
        Some(response) => response,
        None => {
            let response = insert(&mut *tx, &order()).await;
            row(&mut *tx, "complete", &[key, &encode(&response)]).await;
            response
        }
    };
    tx.commit().await.unwrap();
    response
}

/// Returns the token, or the stored response.
async fn begin_attempt(pool: &PgPool, key: &str, request: &Value) -> Result<String, Value> {
    let begun = row(pool, "begin_attempt", &[key, &encode(request)]).await;
    stored(&begun).map_or_else(|| Ok(begun.get("token")), Err)
}

/// Faster than `Value::to_string`.
fn encode(value: &Value) -> String {
    serde_json::to_string(value).unwrap()
}

async fn run_worker(pool: PgPool, call: &str, is_by_hand: bool) -> io::Result<()> {
    let (mut request, effects, lamp) = (Value::Null, Cell::new(0), json!({"item": "lamp"}));
    let provider = || {
        effects.set(effects.get() + 1);
        lamp.clone()
    };
    let order = async |tx: &mut PgConnection| insert(tx, &provider()).await;
    // Blocking here would also stop the tasks that return connections to the pool.
    while let Some(line) = tokio::task::spawn_blocking(|| io::stdin().lines().next()).await? {
        let keys = match serde_json::from_str(&line?)? {
            Value::Array(keys) => keys,
            object => {
                request = object;
                Vec::new()
            }
        };
        for id in keys.iter().filter_map(Value::as_str) {
            let key = || Key::new("ada", "http:v1", id);
            match (call, is_by_hand) {
                ("consume", true) => consume_by_hand(&pool, id, &request, order).await,
                ("once", true) => drop(once_by_hand(&pool, id, &request, provider).await),
                (_, true) => {
                    let Ok(token) = begin_attempt(&pool, id, &request).await else { continue };
                    let (response, mut tx) = (encode(&provider()), pool.begin().await.unwrap());
                    insert(&mut *tx, &lamp).await;
                    row(&mut *tx, "complete_attempt", &[id, &token, &response]).await;
                    tx.commit().await.unwrap();
                }
                ("consume", false) => {
                    let work = async |tx: &mut PgConnection| {
                        order(tx).await;
                        Ok::<_, Error>(())
                    };
                    consume(&pool, Message::new("ada", id), &request, work).await.unwrap();
                }
                ("once", false) => {
                    once(&pool, key(), &request, async |tx| Ok::<_, Error>(order(tx).await)).await.unwrap();
                }
                (_, false) => {
                    let record = async |tx: &mut PgConnection, _: &Value| {
                        insert(tx, &lamp).await;
                        Ok(())
                    };
                    attempt(&pool, key(), &request, async |_| Ok(provider()), record).await.unwrap();
                }
            }
        }
        println!("{}", effects.take());
    }
    Ok(())
}

fn identify<'a>(method: &Method, uri: &Uri, headers: &'a HeaderMap, body: &[u8]) -> (&'a str, Value) {
    let digest = BASE64_STANDARD.encode(Sha256::digest(body));
    let fingerprint = json!({"method": method.as_str(), "path": uri.path(), "body": digest});
    (headers["Idempotency-Key"].to_str().unwrap(), fingerprint)
}

fn created(response: Value) -> Created {
    (StatusCode::CREATED, Json(response))
}

async fn transaction_by_hand(
    pool: State<PgPool>,
    method: Method,
    uri: Uri,
    headers: HeaderMap,
    body: Bytes,
) -> Created {
    let (key, sent) = identify(&method, &uri, &headers, &body);
    created(once_by_hand(&pool, key, &sent, || serde_json::from_slice(&body).unwrap()).await)
}

async fn attempt_by_hand(pool: State<PgPool>, method: Method, uri: Uri, headers: HeaderMap, body: Bytes) -> Created {
    let (key, sent) = identify(&method, &uri, &headers, &body);
    created(match begin_attempt(&pool, key, &sent).await {
        Ok(token) => {
            let response = insert(&*pool, &serde_json::from_slice(&body).unwrap()).await;
            row(&*pool, "complete_attempt", &[key, &token, &encode(&response)]).await;
            response
        }
        Err(response) => response,
    })
}

async fn in_transaction(mut tx: Tx, Json(order): Json<Value>) -> Created {
    created(insert(&mut *tx, &order).await)
}

async fn on_pool(pool: State<PgPool>, Json(order): Json<Value>) -> Created {
    created(insert(&*pool, &order).await)
}

/// One thread, like the other languages' processes.
#[tokio::main(flavor = "current_thread")]
async fn main() -> io::Result<()> {
    let pool = PgPool::connect_lazy_with(PgConnectOptions::new());
    let layer = IdempotencyLayer::new(pool.clone(), |_| "ada");
    let route = match (&*env::var("CALL").unwrap(), env::var("BY_HAND").is_ok()) {
        ("transaction_mode", true) => post(transaction_by_hand),
        ("attempt_mode", true) => post(attempt_by_hand),
        ("transaction_mode", false) => post(in_transaction).layer(layer.mode(Mode::Transaction)),
        ("attempt_mode", false) => post(on_pool).layer::<_, Infallible>(layer.mode(Mode::Attempt)).layer(CaptureLayer),
        (call, is_by_hand) => return run_worker(pool, call, is_by_hand).await,
    };
    let listener = tokio::net::TcpListener::bind(format!("127.0.0.1:{}", env::var("PORT").unwrap())).await?;
    let router = Router::new().route("/orders", route).layer(DefaultBodyLimit::max(16 << 20));
    axum::serve(listener, router.with_state(pool)).await
}
