//! The crate's workers for sweep.py.

use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::http::{Request, StatusCode};
use axum::{BoxError, Router, routing::post};
use futures_util::future::try_join_all;
use pg_idempotency::axum::{CaptureLayer, CurrentAttempt, IdempotencyLayer, Mode};
use pg_idempotency::{Completion, Failure, Key, Outcome, attempt, drain_attempts};
use sqlx::postgres::PgConnectOptions;
use sqlx::{AssertSqlSafe, Executor, PgPool};
use tower_service::Service;

#[derive(serde::Deserialize)]
struct Order {
    host: String,
    key: String,
    job: String,
    record: String,
    lease: u64,
    connections: usize,
}

async fn read_line() -> Option<String> {
    tokio::task::spawn_blocking(|| std::io::stdin().lines().next()?.ok()).await.ok()?
}

async fn report(step: &str) {
    println!("{step}");
    read_line().await;
}

async fn with_sqlx(pool: &PgPool, order: Order) -> Result<String, BoxError> {
    let key = Key::new("sweep", "send:v1", &order.key).lease(Duration::from_secs(order.lease));
    let provider = async |_| {
        report("provider").await;
        match order.job.as_str() {
            "does-nothing" => Err(Failure::not_performed("rate limited")),
            "refuses" => Ok(Completion::refused(7)),
            _ => Ok(Completion::new(7)),
        }
    };
    let outcome = attempt(pool, key, &(), provider, async |tx, _| {
        report("record").await;
        if order.job == "records" {
            tx.execute(AssertSqlSafe(order.record)).await?;
        }
        Ok(())
    });
    let Outcome { refused, replayed, .. } = outcome.await?;
    Ok([if refused { "refused" } else { "completed" }, if replayed { " replayed" } else { "" }].concat())
}

async fn with_axum(pool: &PgPool, order: Order) -> Result<String, BoxError> {
    let handler = async move |attempt: CurrentAttempt| {
        report("provider").await;
        if order.job == "does-nothing" {
            attempt.not_performed();
        }
        (if order.job == "refuses" { StatusCode::UNPROCESSABLE_ENTITY } else { StatusCode::OK }, "7")
    };
    let layer = IdempotencyLayer::new(pool.clone(), |_| "sweep").mode(Mode::Attempt).operation("send:v1");
    let route = post(handler).route_layer(layer.lease(Duration::from_secs(order.lease)));
    let mut app = Router::new().route("/", route).layer(CaptureLayer);
    let request = Request::post("/").header("Idempotency-Key", order.key).body(Body::empty())?;
    let (head, body) = app.call(request).await?.into_parts();
    to_bytes(body, usize::MAX).await?;
    Ok(head.status.as_str().into())
}

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    tracing_subscriber::fmt().init();
    let is_route = std::env::args().any(|argument| argument == "axum-route");
    while let Some(line) = read_line().await {
        let order: Order = serde_json::from_str(&line)?;
        let pool = PgPool::connect_lazy_with(PgConnectOptions::new().host(&order.host));
        drop(try_join_all((0..order.connections).map(|_| pool.acquire())).await?);
        report("ready").await;
        let result = if is_route { with_axum(&pool, order).await } else { with_sqlx(&pool, order).await };
        drain_attempts(Duration::from_secs(3600)).await;
        // The name of the error's variant is the first word.
        println!("done {}", result.unwrap_or_else(|error| format!("{error:?}").replacen('(', " ", 1)));
        pool.close().await;
    }
    Ok(())
}
