//! Faults that kill, stop or interrupt server processes.

use std::time::Duration;

use anyhow::Result;
use rand::RngExt;
use tokio_postgres::Client;

use super::Scene;
use crate::call::{Call, CallResult};
use crate::session::{Failure, Session};

const SIGNALS: usize = 10;

pub async fn kill(scene: &mut Scene) -> Result<u64> {
    let pid = scene.client();
    Ok(u64::from(scene.server.kill(pid)?))
}

pub async fn crash(scene: &mut Scene) -> Result<u64> {
    // Waits for the recovery from an earlier fault. If the postmaster dies as a recovery ends, the startup process
    // tries to signal the checkpointer for a minute, and no server can start meanwhile.
    scene.target.connect().await?;
    let is_killed = scene.server.kill(scene.server.postmaster()?)?;
    scene.server.restart("immediate").await?;
    Ok(u64::from(is_killed))
}

pub async fn stop(scene: &mut Scene) -> Result<u64> {
    scene.server.restart("immediate").await?;
    Ok(1)
}

pub async fn cancel(scene: &mut Scene, client: &Client) -> Result<u64> {
    signal(scene, client, "SELECT pg_cancel_backend($1)").await
}

pub async fn terminate(scene: &mut Scene, client: &Client) -> Result<u64> {
    signal(scene, client, "SELECT pg_terminate_backend($1)").await
}

/// Signals several randomly chosen clients in turn, and returns how many signals were delivered.
async fn signal(scene: &mut Scene, client: &Client, statement: &str) -> Result<u64> {
    let mut reached = 0;
    for _ in 0..SIGNALS {
        let pid = scene.client();
        // A PID of 0 means that the client currently has no connection.
        if pid != 0 && client.query_one(statement, &[&pid]).await?.get(0) {
            reached += 1;
        }
        let pause = scene.rng.random_range(0..20);
        tokio::time::sleep(Duration::from_millis(pause)).await;
    }
    Ok(reached)
}

/// Prepares a debit, restarts the server, and commits the prepared transaction. A retry must then be a replay.
pub async fn prepared(scene: &mut Scene) -> Result<u64> {
    let key = format!("prepared-{}", scene.number);
    let call = Call::debit(1, key.clone(), 1);
    let session = Session::open(&scene.target).await?;
    let first = match prepare(&session, &call, &key).await {
        // The debit competes with the clients. It can be the victim of their deadlocks, or find that they have reached
        // max_prepared_transactions.
        Err(Failure::Again(_)) => return Ok(0),
        first => first?,
    };
    scene.server.restart("immediate").await?;
    let session = Session::open(&scene.target).await?;
    session.batch(&format!("COMMIT PREPARED '{key}'")).await?;
    let again = session.call(&call).await?;
    if !first.is_effect() || !again.is_replay() || first.response != again.response {
        scene.history.violation(format!(
            "{key}: {first:?} before the restart, {again:?} after it"
        ));
    }
    Ok(1)
}

async fn prepare(session: &Session, call: &Call, name: &str) -> Result<CallResult, Failure> {
    session.batch("BEGIN").await?;
    let result = session.call(call).await?;
    session
        .batch(&format!("PREPARE TRANSACTION '{name}'"))
        .await?;
    Ok(result)
}
