//! The crate's worker, for protocol.py.

use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::http::{Request, StatusCode};
use axum::{BoxError, Router, routing::post};
use futures_util::future::try_join_all;
use pg_idempotency::axum::{CaptureLayer, CurrentAttempt, IdempotencyLayer, Mode, Tx};
use pg_idempotency::{Completion, Error, Failure, Key, Outcome, attempt, drain_attempts};
use sqlx::postgres::PgConnectOptions;
use sqlx::{AssertSqlSafe, Connection, Executor, PgPool};
use tower_service::Service;

#[derive(serde::Deserialize)]
struct Order {
    set_up: String,
    host: String,
    key: String,
    job: String,
    record: Vec<String>,
    lease: f64,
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
    let key = Key::new("sweep", "send:v1", &order.key).lease(Duration::from_secs_f64(order.lease));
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
            for statement in order.record {
                tx.execute(AssertSqlSafe(statement)).await?;
            }
        }
        Ok(())
    });
    let Outcome { refused, replayed, .. } = outcome.await?;
    Ok([if refused { "refused" } else { "completed" }, if replayed { " replayed" } else { "" }].concat())
}

async fn in_attempt_mode(pool: &PgPool, order: Order) -> Result<String, BoxError> {
    let handler = async move |attempt: CurrentAttempt| {
        report("provider").await;
        if order.job == "does-nothing" {
            attempt.not_performed();
        }
        (if order.job == "refuses" { StatusCode::UNPROCESSABLE_ENTITY } else { StatusCode::OK }, "7")
    };
    let layer = IdempotencyLayer::new(pool.clone(), |_| "sweep").mode(Mode::Attempt).operation("send:v1");
    let route = post(handler).route_layer(layer.lease(Duration::from_secs_f64(order.lease)));
    send(Router::new().route("/", route).layer(CaptureLayer), order.key).await
}

async fn in_transaction_mode(pool: &PgPool, order: Order) -> Result<String, BoxError> {
    let handler = async move |mut tx: Tx| -> Result<&str, Error> {
        report("provider").await;
        // Without the documented setting, a savepoint ends the connection to Pgpool-II.
        let mut savepoint = tx.begin().await?;
        savepoint.execute(AssertSqlSafe(order.record.concat())).await?;
        savepoint.commit().await?;
        Ok("7")
    };
    let layer = IdempotencyLayer::new(pool.clone(), |_| "sweep").mode(Mode::Transaction).operation("send:v1");
    send(Router::new().route("/", post(handler).route_layer(layer)), order.key).await
}

async fn send(mut app: Router, key: String) -> Result<String, BoxError> {
    let request = Request::post("/").header("Idempotency-Key", key).body(Body::empty())?;
    let (head, body) = app.call(request).await?.into_parts();
    to_bytes(body, usize::MAX).await?;
    Ok(head.status.as_str().into())
}

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    tracing_subscriber::fmt().init();
    while let Some(line) = read_line().await {
        let order: Order = serde_json::from_str(&line)?;
        let mut options = PgConnectOptions::new().host(&order.host);
        if ["sqlx-on-primary", "axum-transaction-route"].contains(&order.set_up.as_str()) {
            // topology.sh makes Pgpool-II keep this application on the primary.
            options = options.application_name("shop");
        }
        let pool = PgPool::connect_lazy_with(options);
        drop(try_join_all((0..order.connections).map(|_| pool.acquire())).await?);
        report("ready").await;
        let result = match order.set_up.as_str() {
            "axum-route" => in_attempt_mode(&pool, order).await,
            "axum-transaction-route" => in_transaction_mode(&pool, order).await,
            _ => with_sqlx(&pool, order).await,
        };
        drain_attempts(Duration::from_secs(3600)).await;
        // The name of the error's variant is the first word.
        println!("done {}", result.unwrap_or_else(|error| format!("{error:?}").replacen('(', " ", 1)));
        pool.close().await;
    }
    Ok(())
}
