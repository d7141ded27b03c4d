//! Serves the routes of `lib.rs` on `PORT`, with the database that the `PG*` variables name.

use std::time::Duration;

use sqlx::{PgPool, postgres::PgConnectOptions};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    tracing_subscriber::fmt::init();
    let pool = PgPool::connect_with(PgConnectOptions::new()).await?;
    let port = std::env::var("PORT").map_or(Ok(8000), |port| port.parse())?;
    let listener = tokio::net::TcpListener::bind(("127.0.0.1", port)).await?;
    Ok(axum_app::serve(listener, axum_app::routes(pool.clone()), pool, Duration::from_secs(25)).await?)
}
