//! Faults caused by DDL and maintenance commands on the tables.

use std::time::Duration;

use anyhow::Result;
use rand::RngExt;
use tokio_postgres::Client;
use tokio_postgres::error::SqlState;

use super::Scene;

const TABLES: [&str; 5] = [
    "account",
    "request_result",
    "processed_message",
    "idempotency_record",
    "accepted_message",
];
const HELD: Duration = Duration::from_millis(100);

/// Runs a statement. Returns false after a lock timeout or a deadlock, which are expected under load.
async fn run(client: &Client, statement: &str) -> Result<bool> {
    match client.batch_execute(statement).await {
        Ok(()) => Ok(true),
        Err(error)
            if [
                Some(&SqlState::LOCK_NOT_AVAILABLE),
                Some(&SqlState::T_R_DEADLOCK_DETECTED),
            ]
            .contains(&error.code()) =>
        {
            Ok(false)
        }
        Err(error) => Err(error.into()),
    }
}

/// Retries a statement until it succeeds, for example to drop an object that a fault has created.
pub async fn insist(client: &Client, statement: &str) -> Result<()> {
    while !run(client, statement).await? {}
    Ok(())
}

fn table(scene: &mut Scene) -> &'static str {
    TABLES[scene.rng.random_range(0..TABLES.len())]
}

pub async fn reindex(scene: &mut Scene, client: &Client) -> Result<u64> {
    let table = table(scene);
    // Drops the invalid indexes that an interrupted REINDEX CONCURRENTLY has left.
    let invalid = "SELECT indexrelid::regclass::text FROM pg_index WHERE NOT indisvalid";
    for row in client.query(invalid, &[]).await? {
        let name: String = row.get(0);
        insist(client, &format!("DROP INDEX {name}")).await?;
    }
    let is_done = run(client, &format!("REINDEX TABLE CONCURRENTLY {table}")).await?;
    Ok(u64::from(is_done))
}

pub async fn rewrite(scene: &mut Scene, client: &Client) -> Result<u64> {
    let table = table(scene);
    let is_done = run(client, &format!("VACUUM FULL {table}")).await?;
    Ok(u64::from(is_done))
}

pub async fn triggers(scene: &mut Scene, client: &Client) -> Result<u64> {
    let table = table(scene);
    let is_created = run(
        client,
        &format!(
            "CREATE TRIGGER passing AFTER INSERT OR UPDATE ON {table} FOR EACH ROW EXECUTE FUNCTION pass()"
        ),
    )
    .await?;
    if is_created {
        tokio::time::sleep(HELD).await;
        insist(client, &format!("DROP TRIGGER passing ON {table}")).await?;
    }
    Ok(u64::from(is_created))
}

pub async fn columns(scene: &mut Scene, client: &Client) -> Result<u64> {
    let table = table(scene);
    let is_created = run(
        client,
        &format!("ALTER TABLE {table} ADD COLUMN passing text DEFAULT 'there'"),
    )
    .await?;
    if is_created {
        tokio::time::sleep(HELD).await;
        insist(client, &format!("ALTER TABLE {table} DROP COLUMN passing")).await?;
    }
    Ok(u64::from(is_created))
}

/// Purges deposits that completed over a second ago. Their tombstones must keep the effects from running again.
pub async fn purge(client: &Client) -> Result<u64> {
    let is_done = run(client, "CALL purge_idempotency(batch_size => 100)").await?;
    Ok(u64::from(is_done))
}
