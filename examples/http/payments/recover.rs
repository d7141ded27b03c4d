//! The job that reconciles the unknown attempts of `POST /payments`. Run it every minute, with `operate` access.

use std::process::ExitCode;
use std::time::Duration;

use axum::BoxError;
use axum_app::payments::handler::{final_reply, not_charged};
use axum_app::payments::provider::cancel_unless_paid;
use pg_idempotency::axum::{Recovered, UnsettledAttempt, Verdict, recover_attempts};
use serde_json::json;
use sqlx::{PgPool, postgres::PgConnectOptions};

async fn decide(pool: &PgPool, attempt: UnsettledAttempt) -> Result<Verdict, BoxError> {
    let query = sqlx::query_scalar::<_, Option<String>>("SELECT intent FROM payments WHERE provider_key = $1");
    let Some(intent) = query.bind(&attempt.provider_key).fetch_optional(pool).await? else {
        // This row stops a frozen handler. Without ON CONFLICT, the verdict fails if the handler has inserted its own
        // row first.
        return Ok(Verdict::Recovered(Recovered::new(not_charged()).record(|tx| {
            Box::pin(async move {
                let fence = sqlx::query("INSERT INTO payments VALUES ($1, $2, $3, NULL, NULL, 'freed')");
                fence.bind(attempt.provider_key).bind(attempt.scope).bind(attempt.key).execute(tx).await?;
                Ok(())
            })
        })));
    };
    // An earlier job wrote this row, for a key that has since expired.
    let Some(intent) = intent else { return Ok(Verdict::Recovered(Recovered::new(not_charged()))) };
    let status = cancel_unless_paid(&intent).await?;
    let Some(reply) = final_reply(&intent, &status) else { return Ok(Verdict::NotYet) };
    Ok(Verdict::Recovered(Recovered::new(reply).record(|tx| {
        Box::pin(async move {
            sqlx::query("SELECT finish_payment($1, $2)").bind(intent).bind(status).execute(tx).await?;
            Ok(())
        })
    })))
}

#[tokio::main]
async fn main() -> Result<ExitCode, BoxError> {
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    let pool = PgPool::connect_with(PgConnectOptions::new()).await?;
    let (decide, older_than) = (|attempt| decide(&pool, attempt), Duration::from_secs(60));
    let counts = recover_attempts(&pool, "charge:v1", decide, older_than, Default::default()).await?;
    sqlx::query("UPDATE recovery_jobs SET succeeded_at = now() WHERE operation = 'charge:v1'").execute(&pool).await?;
    println!("{}", json!(counts));
    Ok(if counts.failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
