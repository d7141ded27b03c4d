//! Resolves the keys that have no outcome. Schedule it every few minutes, with a role that has `operate` access.

use std::process::ExitCode;
use std::time::Duration;

use axum::{BoxError, Json, http::StatusCode};
use axum_app::provider::find_charge;
use pg_idempotency::axum::{Recovered, UnsettledAttempt, Verdict, recover_attempts};
use serde_json::json;
use sqlx::{PgPool, postgres::PgConnectOptions};

/// Longer than the routes' `attempt_timeout`.
const OLDER_THAN: Duration = Duration::from_secs(20 * 60);

/// The policy for a route that calls a provider.
async fn ask_provider(attempt: UnsettledAttempt) -> Result<Verdict, BoxError> {
    let Some(charge) = find_charge(&attempt.provider_key).await? else { return Ok(Verdict::RunAgain) };
    let recovered = Recovered::new((StatusCode::CREATED, Json(json!({"charge": charge}))));
    Ok(Verdict::Recovered(recovered.record(|tx| {
        Box::pin(async move {
            sqlx::query("SELECT finish_payment($1, $2)").bind(attempt.provider_key).bind(charge).execute(tx).await?;
            Ok(())
        })
    })))
}

/// The policy for a route without a provider, whose handler writes its provider key into the order. The error is
/// final, so a client must stop at a replayed 5xx response.
async fn check_rows(pool: &PgPool, attempt: UnsettledAttempt) -> Result<Verdict, BoxError> {
    let find = sqlx::query_scalar::<_, i32>("SELECT id FROM orders WHERE provider_key = $1");
    Ok(Verdict::Recovered(match find.bind(attempt.provider_key).fetch_optional(pool).await? {
        Some(id) => Recovered::new((StatusCode::CREATED, Json(json!({"id": id})))),
        None => {
            Recovered::new((StatusCode::INTERNAL_SERVER_ERROR, Json(json!({"error": "the order was not created"}))))
        }
    }))
}

#[tokio::main]
async fn main() -> Result<ExitCode, BoxError> {
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    let pool = PgPool::connect_with(PgConnectOptions::new()).await?;
    let charges = recover_attempts(&pool, "charge:v1", ask_provider, OLDER_THAN, Default::default()).await?;
    println!("charge:v1 {}", json!(charges));
    let decide = |attempt| check_rows(&pool, attempt);
    let orders = recover_attempts(&pool, "order:v1", decide, OLDER_THAN, Default::default()).await?;
    println!("order:v1 {}", json!(orders));
    Ok(if charges.failed + orders.failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
