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

/// Records a charge that the provider has made, and otherwise lets the next retry run.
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

#[tokio::main]
async fn main() -> Result<ExitCode, BoxError> {
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    let pool = PgPool::connect_with(PgConnectOptions::new()).await?;
    let charges = recover_attempts(&pool, "charge:v1", ask_provider, OLDER_THAN, Default::default()).await?;
    println!("charge:v1 {}", json!(charges));
    Ok(if charges.failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
