//! The benchmark's route. MODE is `plain`, `transaction` or `attempt`.

use std::convert::Infallible;
use std::{env, io};

use axum::extract::State;
use axum::http::{StatusCode, header::CONTENT_TYPE};
use axum::response::{IntoResponse, Response};
use axum::{Json, Router, routing::post};
use pg_idempotency::axum::{CaptureLayer, IdempotencyLayer, Mode, Tx};
use serde::Deserialize;
use serde_json::json;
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

/// One thread, like the other frameworks' processes.
#[tokio::main(flavor = "current_thread")]
async fn main() -> io::Result<()> {
    let pool = PgPool::connect_lazy_with(PgConnectOptions::new());
    let layer = IdempotencyLayer::new(pool.clone(), |_| "ada");
    let route = match &*env::var("MODE").unwrap() {
        "plain" => post(plain),
        "transaction" => post(package).layer(layer.mode(Mode::Transaction)),
        "attempt" => post(plain).layer::<_, Infallible>(layer.mode(Mode::Attempt)).layer(CaptureLayer),
        mode => panic!("unknown mode {mode}"),
    };
    let listener = tokio::net::TcpListener::bind(format!("127.0.0.1:{}", env::var("PORT").unwrap())).await?;
    axum::serve(listener, Router::new().route("/bench", route).with_state(pool)).await
}
