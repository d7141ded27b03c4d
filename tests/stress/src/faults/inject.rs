//! Injects faults one at a time, at random intervals, until the workload ends.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI32, Ordering};
use std::time::Duration;

use anyhow::Result;
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use tokio_postgres::Client;

use super::{FAULT, Fault, Faults, Server, ddl, limits, processes, replace};
use crate::counts::Counts;
use crate::history::History;
use crate::session::Target;

/// The pause between faults in milliseconds, long enough for some calls to finish.
const PAUSE: std::ops::Range<u64> = 50..500;

/// The context in which a fault is injected.
pub struct Scene {
    pub target: Target,
    pub server: Server,
    /// The PID of each client's backend, or 0 while the client has no connection.
    pub pids: Vec<Arc<AtomicI32>>,
    pub history: Arc<History>,
    pub counts: Arc<Counts>,
    pub rng: StdRng,
    /// The sequence number of the current fault.
    pub number: usize,
}

pub async fn inject(mut scene: Scene, faults: Arc<Faults>, is_over: Arc<AtomicBool>) -> Result<()> {
    let mut deck = Vec::new();
    while !is_over.load(Ordering::Relaxed) {
        let pause = scene.rng.random_range(PAUSE);
        tokio::time::sleep(Duration::from_millis(pause)).await;
        if deck.is_empty() {
            deck = faults
                .iter()
                .filter(|fault| *fault != Fault::Vanish)
                .collect();
            deck.shuffle(&mut scene.rng);
        }
        let Some(fault) = deck.pop() else { continue };
        scene.history.fault(fault.name());
        scene.number += 1;
        match scene.strike(fault).await {
            Ok(times) => scene
                .counts
                .add_many(&format!("{FAULT}{}", fault.name()), times),
            Err(error) => {
                let text = format!("fault {}: {error:#}", fault.name());
                // If the server stays down, the round hangs and its violations are never reported.
                println!("  {text}");
                scene.history.violation(text);
            }
        }
    }
    Ok(())
}

impl Scene {
    /// Returns the backend PID of a random client.
    pub fn client(&mut self) -> i32 {
        self.pids[self.rng.random_range(0..self.pids.len())].load(Ordering::Relaxed)
    }

    /// Injects a fault, and returns how many times it took effect. That can be 0, for example if DDL timed out on a
    /// lock or the target backend had exited.
    async fn strike(&mut self, fault: Fault) -> Result<u64> {
        match fault {
            // The clients inject this fault themselves.
            Fault::Vanish => Ok(0),
            Fault::Kill => processes::kill(self).await,
            Fault::Crash => processes::crash(self).await,
            Fault::Stop => processes::stop(self).await,
            Fault::Prepared => processes::prepared(self).await,
            Fault::Connections => limits::connections(self).await,
            Fault::Disk => limits::disk(self).await,
            Fault::Promote => replace::promote(self).await,
            Fault::Unreplicated => replace::unreplicated(self).await,
            Fault::Update => replace::update(self.target.edition, &self.admin().await?).await,
            Fault::Cancel => processes::cancel(self, &self.admin().await?).await,
            Fault::Terminate => processes::terminate(self, &self.admin().await?).await,
            Fault::Timeouts => limits::timeouts(self, &self.admin().await?).await,
            Fault::Locks => limits::locks(&self.admin().await?).await,
            Fault::Purge => ddl::purge(&self.admin().await?).await,
            Fault::Reindex => ddl::reindex(self, &self.admin().await?).await,
            Fault::Rewrite => ddl::rewrite(self, &self.admin().await?).await,
            Fault::Triggers => ddl::triggers(self, &self.admin().await?).await,
            Fault::Columns => ddl::columns(self, &self.admin().await?).await,
        }
    }

    /// Opens a session that overrides the timeouts set by the `Timeouts` fault.
    async fn admin(&self) -> Result<Client> {
        let settings = "SET statement_timeout = 0; SET idle_in_transaction_session_timeout = 0; SET lock_timeout = '500ms'";
        loop {
            let client = self.target.connect().await?;
            // Retry, because the server may be recovering or the previous fault's timeouts may still apply.
            if client.batch_execute(settings).await.is_ok() {
                return Ok(client);
            }
        }
    }
}
