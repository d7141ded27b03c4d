//! The benchmark's route. MODE is `plain`, `transaction`, `attempt`, or `hand` for the package's SQL without it.

use std::convert::Infallible;
use std::{env, io};

use axum::body::Bytes;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, header::CONTENT_TYPE};
use axum::response::{IntoResponse, Response};
use axum::{Json, Router, routing::post};
use base64::prelude::{BASE64_STANDARD, Engine};
use pg_idempotency::axum::{CaptureLayer, IdempotencyLayer, Mode, Tx};
use serde::Deserialize;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use sqlx::postgres::PgConnectOptions;
use sqlx::{PgConnection, PgPool};

#[derive(Deserialize)]
struct Order {
    item: String,
}

async fn insert(connection: &mut PgConnection, order: Order) -> Vec<u8> {
    let insert = sqlx::query_scalar("INSERT INTO orders VALUES (DEFAULT, 'ada', $1) RETURNING id");
    let id: i32 = insert.bind(order.item).fetch_one(connection).await.unwrap();
    json!({"id": id}).to_string().into()
}

fn created(body: Vec<u8>) -> Response {
    (StatusCode::CREATED, [(CONTENT_TYPE, "application/json")], body).into_response()
}

async fn plain(State(pool): State<PgPool>, Json(order): Json<Order>) -> Response {
    let mut transaction = pool.begin().await.unwrap();
    let body = insert(&mut transaction, order).await;
    transaction.commit().await.unwrap();
    created(body)
}

async fn package(mut tx: Tx, Json(order): Json<Order>) -> Response {
    created(insert(&mut tx, order).await)
}

/// Stores values of the same shape and size as the package, but hashes the body without normalizing it.
async fn hand(State(pool): State<PgPool>, headers: HeaderMap, request: Bytes) -> Response {
    const RESERVE: &str = "SELECT state, response::text \
        FROM idempotency.reserve_request('ada', 'http:v1', $1, $2::jsonb, '0')";
    const COMPLETE: &str = "SELECT state FROM idempotency.complete_request('ada', 'http:v1', $1, $2::jsonb, 201)";
    let key = headers["idempotency-key"].to_str().unwrap();
    let digest = |bytes: &[u8]| {
        let hash = Sha256::digest(bytes);
        let half = |bytes: &[u8]| u128::from_be_bytes(bytes.try_into().unwrap());
        format!("hash:{:032x}{:032x}", half(&hash[..16]), half(&hash[16..]))
    };
    let fingerprint = json!({"method": "POST", "path": "/bench", "query": digest(b""), "body": digest(&request)});

    let mut transaction = pool.begin().await.unwrap();
    let reserve = sqlx::query_as(RESERVE).bind(key).bind(fingerprint.to_string());
    let (state, stored): (String, Option<String>) = reserve.fetch_one(&mut *transaction).await.unwrap();
    let body = if state == "acquired" {
        let body = insert(&mut transaction, serde_json::from_slice(&request).unwrap()).await;
        let base64 = BASE64_STANDARD.encode(&body);
        let stored = json!({"version": 1, "headers": ["content-type: application/json"], "body": base64});
        sqlx::query(COMPLETE).bind(key).bind(stored.to_string()).execute(&mut *transaction).await.unwrap();
        body
    } else {
        let stored: Value = serde_json::from_str(&stored.unwrap()).unwrap();
        BASE64_STANDARD.decode(stored["body"].as_str().unwrap()).unwrap()
    };
    transaction.commit().await.unwrap();
    created(body)
}

/// One thread, like the other frameworks' processes.
#[tokio::main(flavor = "current_thread")]
async fn main() -> io::Result<()> {
    let pool = PgPool::connect_lazy_with(PgConnectOptions::new());
    let layer = IdempotencyLayer::new(pool.clone(), |_| "ada");
    let route = match &*env::var("MODE").unwrap() {
        "plain" => post(plain),
        "transaction" => post(package).layer(layer.mode(Mode::Transaction)),
        "attempt" => post(plain).layer::<_, Infallible>(layer.mode(Mode::Attempt)).layer(CaptureLayer),
        "hand" => post(hand),
        mode => panic!("unknown mode {mode}"),
    };
    let listener = tokio::net::TcpListener::bind(format!("127.0.0.1:{}", env::var("PORT").unwrap())).await?;
    axum::serve(listener, Router::new().route("/bench", route).with_state(pool)).await
}
