//! Faults that exhaust a resource: time, connections, lock table memory or disk space.

use std::fs::{File, remove_file};
use std::io::Write;
use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use rand::RngExt;
use tokio_postgres::Client;
use tokio_postgres::error::SqlState;

use super::Scene;

const HELD: Duration = Duration::from_millis(300);
/// Only one is set at a time, because the first timeout to fire would mask the others.
const TIMEOUTS: [&str; 3] = [
    "statement_timeout",
    "lock_timeout",
    "idle_in_transaction_session_timeout",
];

/// Briefly sets one timeout to 2 ms for all sessions except this one.
pub async fn timeouts(scene: &mut Scene, client: &Client) -> Result<u64> {
    let name = TIMEOUTS[scene.number % TIMEOUTS.len()];
    let reload = "SELECT pg_reload_conf()";
    client.batch_execute(&format!("SET {name} = 0")).await?;
    client
        .batch_execute(&format!("ALTER SYSTEM SET {name} = '2ms'"))
        .await?;
    client.batch_execute(reload).await?;
    tokio::time::sleep(HELD).await;
    client
        .batch_execute(&format!("ALTER SYSTEM RESET {name}"))
        .await?;
    client.batch_execute(reload).await?;
    Ok(1)
}

pub async fn connections(scene: &mut Scene) -> Result<u64> {
    let mut taken = Vec::new();
    let is_full = loop {
        match scene.target.try_connect().await {
            Ok(client) => taken.push(client),
            Err(error) => break error.code() == Some(&SqlState::TOO_MANY_CONNECTIONS),
        }
    };
    tokio::time::sleep(HELD).await;
    Ok(u64::from(is_full))
}

/// Fills the lock table with session-level advisory locks, which remain held after the statement fails.
pub async fn locks(client: &Client) -> Result<u64> {
    let filled = client
        .batch_execute("SELECT count(pg_advisory_lock(n)) FROM generate_series(1, 200000) AS n")
        .await;
    let is_full = filled.is_err_and(|error| error.code() == Some(&SqlState::OUT_OF_MEMORY));
    tokio::time::sleep(HELD).await;
    client
        .batch_execute("SELECT pg_advisory_unlock_all()")
        .await?;
    Ok(u64::from(is_full))
}

/// Fills the data or the WAL disk. A full data disk fails statements that need a new page. A full WAL disk crashes the
/// server, which is restarted after the space is freed.
pub async fn disk(scene: &mut Scene) -> Result<u64> {
    let Some(disks) = scene.server.disks.clone() else {
        return Ok(0);
    };
    let is_wal = scene.rng.random_bool(0.5);
    let filler = disks
        .join(if is_wal { "wal" } else { "data" })
        .join("filler");
    let filled = fill(&filler);
    if is_wal {
        // Switches WAL segments to use up the recycled ones, which would otherwise last for a while.
        if let Ok(client) = scene.target.try_connect().await {
            let _ = client
                .batch_execute(
                    "SELECT pg_switch_wal(); SELECT txid_current(); SELECT pg_switch_wal()",
                )
                .await;
        }
    }
    tokio::time::sleep(HELD).await;
    remove_file(&filler)?;
    if is_wal {
        scene.server.restart("immediate").await?;
    }
    filled.map(|()| 1)
}

/// Writes a file that takes all the free space on its file system.
fn fill(path: &Path) -> Result<()> {
    let mut file = File::create(path)?;
    let block = vec![0; 1 << 20];
    for size in [block.len(), 1 << 12, 1] {
        while file.write_all(&block[..size]).is_ok() {}
    }
    Ok(())
}
