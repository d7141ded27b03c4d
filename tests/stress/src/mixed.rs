//! The mixed workload: random calls on a few accounts and a small key space. Meanwhile, either a reaper task terminates
//! random backends, or faults are injected.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI32, Ordering};
use std::time::Duration;

use anyhow::Result;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::attempts::OPERATIONS_DEFINED;
use crate::call::ACCOUNTS;
use crate::counts::Counts;
use crate::faults::{Fault, Faults, Scene, Server, inject};
use crate::history::History;
use crate::maintenance;
use crate::oracle;
use crate::plan::Memory;
use crate::session::{Session, Target};
use crate::worker::Worker;

/// How long each worker runs. It stops at whichever limit it reaches first.
#[derive(Clone, Copy)]
pub struct Length {
    pub calls: usize,
    pub time: Duration,
}

/// The default number of transactions per worker.
pub const USUAL_CALLS: usize = 500;

impl Length {
    /// Returns the time after which the run counts as hung: the requested duration plus `patience`. Without a duration,
    /// it is `patience` for every `USUAL_CALLS` transactions.
    pub fn limit(self, patience: Duration) -> Duration {
        let limit = if self.time == Duration::MAX {
            let more = u32::try_from(self.calls.div_ceil(USUAL_CALLS)).unwrap_or(u32::MAX);
            patience.checked_mul(more.max(1))
        } else {
            self.time.checked_add(patience)
        };
        limit.unwrap_or(Duration::MAX)
    }
}

const REAPER_PAUSE: Duration = Duration::from_millis(60);

pub struct Load {
    /// A database without any accounts.
    pub target: Target,
    pub seed: u64,
    pub clients: usize,
    pub length: Length,
    pub faults: Arc<Faults>,
    /// The server to inject faults into. If `None`, only the reaper runs.
    pub server: Option<Server>,
    pub counts: Arc<Counts>,
}

pub async fn run(
    target: &Target,
    seed: u64,
    clients: usize,
    length: Length,
) -> Result<Vec<String>> {
    let counts = Arc::new(Counts::default());
    let load = Load {
        target: target.clone(),
        seed,
        clients,
        length,
        faults: Arc::new(Faults::new(&[Fault::Vanish, Fault::Terminate])),
        server: None,
        counts: counts.clone(),
    };
    let violations = play(load).await?;
    counts.print();
    Ok(violations)
}

pub async fn play(load: Load) -> Result<Vec<String>> {
    let Load {
        target,
        seed,
        clients,
        length,
        faults,
        server,
        counts,
    } = load;
    let control = Session::open(&target).await?;
    for (account, balance) in ACCOUNTS {
        control
            .batch(&format!(
                "INSERT INTO account VALUES ({account}, {balance})"
            ))
            .await?;
    }
    if faults.contains(Fault::Purge) {
        let retention = r#"SELECT configure_operation('deposit:v1',
            '{"retention": "1 second", "tombstone_retention": "1000 years"}')"#;
        control.batch(retention).await?;
    }

    control.batch(OPERATIONS_DEFINED).await?;
    control.batch(maintenance::ROLE).await?;

    let history = Arc::new(History::default());
    let pids: Vec<_> = (0..clients).map(|_| Arc::new(AtomicI32::new(0))).collect();
    let workers: Vec<_> = pids
        .iter()
        .enumerate()
        .map(|(number, pid)| {
            let worker = Worker {
                target: target.clone(),
                session: None,
                number,
                pid: pid.clone(),
                history: history.clone(),
                counts: counts.clone(),
                faults: faults.clone(),
                memory: Memory::default(),
            };
            tokio::spawn(worker.run(seed.wrapping_add(number as u64), length))
        })
        .collect();

    let is_purged = faults.contains(Fault::Purge);
    let is_over = Arc::new(AtomicBool::new(false));
    let disturbance = match server {
        Some(server) => {
            let scene = Scene {
                target: target.clone(),
                server,
                pids,
                history: history.clone(),
                counts: counts.clone(),
                rng: StdRng::seed_from_u64(!seed),
                number: 0,
            };
            tokio::spawn(inject(scene, faults, is_over.clone()))
        }
        None => {
            let (target, is_over, counts) = (target.clone(), is_over.clone(), counts.clone());
            tokio::spawn(async move {
                let ended = reap(target, seed, pids, is_over).await?;
                counts.add_many("backends ended by the reaper", ended);
                Ok(())
            })
        }
    };
    for worker in workers {
        worker.await??;
    }
    is_over.store(true, Ordering::Relaxed);
    disturbance.await??;

    // Reconnects, because a fault may have terminated the previous control session.
    let control = Session::open(&target).await?;
    wait_for_the_abandoned(&control).await?;
    oracle::check(
        &control,
        &ACCOUNTS,
        &history,
        &counts,
        is_purged,
        target.edition,
    )
    .await
}

/// Terminates random client backends until `is_over` is set, and returns how many it signaled.
pub async fn reap(
    target: Target,
    seed: u64,
    pids: Vec<Arc<AtomicI32>>,
    is_over: Arc<AtomicBool>,
) -> Result<u64> {
    let session = Session::open(&target).await?;
    let mut rng = StdRng::seed_from_u64(!seed);
    let mut ended = 0;
    while !is_over.load(Ordering::Relaxed) {
        tokio::time::sleep(REAPER_PAUSE).await;
        let pid = pids[rng.random_range(0..pids.len())].load(Ordering::Relaxed);
        if pid != 0 {
            session
                .batch(&format!("SELECT pg_terminate_backend({pid})"))
                .await?;
            ended += 1;
        }
    }
    Ok(ended)
}

/// Waits for the transactions of disconnected clients to end. A backend that is waiting for a lock notices the
/// disconnect only after it gets the lock.
pub async fn wait_for_the_abandoned(control: &Session) -> Result<()> {
    let others = "SELECT count(*) FROM pg_stat_activity
                   WHERE application_name = 'stress' AND pid <> pg_backend_pid()
                     AND (xact_start IS NOT NULL OR state <> 'idle')";
    while control.number(others).await? != 0 {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_as_long_as_was_asked_for_is_no_hang() {
        let patience = Duration::from_secs(180);
        let limit = |calls, time| Length { calls, time }.limit(patience);
        assert_eq!(limit(USUAL_CALLS, Duration::MAX), patience);
        assert_eq!(limit(1, Duration::MAX), patience);
        assert_eq!(limit(10 * USUAL_CALLS, Duration::MAX), 10 * patience);
        assert_eq!(
            limit(usize::MAX, Duration::from_secs(600)),
            Duration::from_secs(780)
        );
        assert_eq!(
            limit(USUAL_CALLS, Duration::from_secs(5)),
            Duration::from_secs(185)
        );
        assert_eq!(limit(usize::MAX, Duration::MAX), u32::MAX * patience);
    }
}
