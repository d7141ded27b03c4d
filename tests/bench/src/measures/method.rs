//! Checks whether short turns change a ratio. The control cannot show that, because they affect both of its sides alike.

use anyhow::Result;

use super::calls::{REQUESTS, with_requests, without_fsync};
use crate::actions::{ATTEMPT, Action, CPU_BOUND, DURABLE, RESERVATION, RUN_ONCE};
use crate::load::Load;
use crate::report::{Reach, Report};
use crate::{Bench, DATABASE, rounds, turns};

/// The methods alternate too, because a ratio depends on the tables' size and on the host's other guests.
const ALTERNATIONS: usize = 6;
/// Uninterrupted runs vary more, so they get this many times the rounds.
const MORE_ROUNDS: usize = 3;

pub fn run(bench: &Bench, report: &mut Report) -> Result<()> {
    let mut measure =
        |action: &Action, mode, load: Load<'_>| compare(bench, report, action, mode, load);
    let load = bench.load(DATABASE);
    // Asynchronous commits leave work to the background processes.
    measure(&RUN_ONCE, CPU_BOUND, load)?;
    let load = bench.load(REQUESTS).synchronous();
    without_fsync(bench, || measure(&ATTEMPT, CPU_BOUND, load))?;
    // A reservation can be paused inside its transaction, or while its commit waits for the disk.
    with_requests(bench, || measure(&RESERVATION, DURABLE, load))
}

fn compare(
    bench: &Bench,
    report: &mut Report,
    action: &Action,
    mode: &str,
    load: Load<'_>,
) -> Result<()> {
    let contenders = [action.extension, action.baseline, action.edition()];
    let (mut short, mut long) = (Vec::new(), Vec::new());
    for _ in 0..ALTERNATIONS {
        bench.server.settle(load.database)?;
        short.push(turns::rates(bench, &contenders.map(|it| (it, load)))?);
        for _ in 0..MORE_ROUNDS {
            // Calls cost more after a checkpoint, so both methods start with one.
            bench.server.settle(load.database)?;
            let rates = rounds::rates(&bench.server, load, &contenders, bench.rounds)?;
            long.push(rates);
        }
    }
    for call in [action.extension, action.edition()] {
        for (method, runs) in [("short turns", &short), ("uninterrupted", &long)] {
            let name = format!(
                "{}, {method}: {} / {}",
                action.group(mode),
                call.name,
                action.baseline.name
            );
            let ratios = runs
                .iter()
                .flat_map(|run| run.ratios(call, action.baseline));
            report.figure(name, Reach::Told, ratios.collect());
        }
    }
    Ok(())
}
