//! Does one fault after the other, at random moments, until the workload is over.

use std::sync::atomic::{AtomicBool, AtomicI32, Ordering};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::Rng;
use tokio_postgres::Client;

use super::{ddl, limits, processes, replace, Fault, Faults, Server, FAULT};
use crate::counts::Counts;
use crate::history::History;
use crate::session::Target;

/// Between two faults, in milliseconds: enough for calls to be answered.
const PAUSE: std::ops::Range<u64> = 50..500;

/// What a fault needs to know.
pub struct Scene {
    pub target: Target,
    pub server: Server,
    /// The clients' backends; 0 where one has no connection.
    pub pids: Vec<Arc<AtomicI32>>,
    pub history: Arc<History>,
    pub counts: Arc<Counts>,
    pub rng: StdRng,
    /// How many faults there were before.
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
            Err(error) => scene
                .history
                .violation(format!("fault {}: {error:#}", fault.name())),
        }
    }
    Ok(())
}

impl Scene {
    /// One of the clients' backends.
    pub fn client(&mut self) -> i32 {
        self.pids[self.rng.random_range(0..self.pids.len())].load(Ordering::Relaxed)
    }

    /// Answers how often it has come about: a DBA may have to give way, a client to be gone.
    async fn strike(&mut self, fault: Fault) -> Result<u64> {
        match fault {
            // The clients do it themselves.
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

    /// A session that the timeouts of others do not end.
    async fn admin(&self) -> Result<Client> {
        let settings = "SET statement_timeout = 0; SET idle_in_transaction_session_timeout = 0; SET lock_timeout = '500ms'";
        loop {
            let client = self.target.connect().await?;
            // The server may just be recovering, or the last fault's timeouts still be in force.
            if client.batch_execute(settings).await.is_ok() {
                return Ok(client);
            }
        }
    }
}
