//! Compares contenders in turns of a few milliseconds, because a virtual machine's speed changes within a second.
//!
//! Each contender has its own pgbench, whose sessions stay open. Signals pause all but one of them. A paused client can
//! hold locks, and its last statement runs in the next turn, so this suits only short calls that do not queue.

use std::thread::sleep;
use std::time::{Duration, Instant, UNIX_EPOCH};

use anyhow::Result;
use rustix::process::Signal;
use tempfile::{TempDir, tempdir};

use crate::Bench;
use crate::load::{Contender, Length, Load};
use crate::pgbench::{Latencies, Pgbench};
use crate::rounds::Rounds;

const TURN: Duration = Duration::from_millis(25);

struct Runner {
    contender: Contender,
    pgbench: Pgbench,
    log: TempDir,
    /// How long it has run in each round.
    running: Vec<Duration>,
}

/// Measures each contender's calls per second. In each round, its turns add up to `bench.seconds`. An unmeasured first
/// round opens the sessions, caches the pages and logs their full-page images.
pub fn rates(bench: &Bench, contenders: &[(Contender, Load<'_>)]) -> Result<Rounds> {
    let mut runners = Vec::new();
    for &(contender, load) in contenders {
        runners.push(Runner::paused(bench, contender, load)?);
    }
    let turns = Duration::from_secs(bench.seconds).as_millis() / TURN.as_millis();
    let mut order: Vec<usize> = (0..runners.len()).collect();
    let mut ends = Vec::new();
    for round in 0..=bench.rounds {
        for _ in 0..turns {
            // In a fixed order, a contender would always get the background work of the same predecessor.
            fastrand::shuffle(&mut order);
            for &next in &order {
                runners[next].take_turn(round)?;
            }
        }
        ends.push(UNIX_EPOCH.elapsed()?.as_secs_f64());
    }
    let rates = runners.into_iter().map(|runner| runner.finish(&ends));
    Ok(Rounds(rates.collect::<Result<_>>()?))
}

impl Runner {
    fn paused(bench: &Bench, contender: Contender, mut load: Load<'_>) -> Result<Self> {
        // `finish` ends the run earlier, with the signal of this timer.
        load.length = Length::Seconds(24 * 3600);
        let log = tempdir()?;
        let pgbench = load.start(&bench.server, contender, Some(log.path()))?;
        pgbench.signal(Signal::STOP)?;
        let running = vec![Duration::ZERO; bench.rounds + 1];
        Ok(Self {
            contender,
            pgbench,
            log,
            running,
        })
    }

    fn take_turn(&mut self, round: usize) -> Result<()> {
        let started = Instant::now();
        self.pgbench.signal(Signal::CONT)?;
        sleep(TURN);
        self.pgbench.signal(Signal::STOP)?;
        self.running[round] += started.elapsed();
        Ok(())
    }

    /// Returns the rate of each round but the first, given the Unix times at which the rounds ended.
    fn finish(self, ends: &[f64]) -> Result<(Contender, Vec<f64>)> {
        self.pgbench.signal(Signal::ALARM)?;
        self.pgbench.signal(Signal::CONT)?;
        self.pgbench.finish()?;
        let log = Latencies::read(self.log.path())?;
        let rates = ends
            .windows(2)
            .zip(&self.running[1..])
            .map(|(round, running)| {
                log.between(round[0], round[1]).len() as f64 / running.as_secs_f64()
            });
        Ok((self.contender, rates.collect()))
    }
}
