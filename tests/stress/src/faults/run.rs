//! Runs the mixed workload under faults, in rounds. Each round has a separate database and seed, and is checked when it
//! ends.

use std::io::{IsTerminal, Write};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};

use super::replace::has_old_release;
use super::{Fault, Faults, Server};
use crate::bad_input::BAD_INPUTS;
use crate::counts::Counts;
use crate::edition::Edition;
use crate::maintenance::MAINTENANCE;
use crate::mixed::{self, Length, Load};
use crate::oracle::{DOUBLE_EFFECTS, KEYS, LOST_RECORDS};
use crate::session::Target;
use crate::worker::CALLS;

const SECONDS_A_ROUND: u64 = 15;
/// The distance between the seeds of consecutive rounds. A round's clients use the seeds in between.
const SEEDS_A_ROUND: u64 = 1000;

pub struct Options {
    pub seed: u64,
    pub seconds: u64,
    pub clients: usize,
    pub faults: Faults,
    /// The server to inject faults into. `run` fails without it.
    pub server: Option<Server>,
}

pub async fn run(target: &Target, options: &Options) -> Result<Vec<String>> {
    if options.server.is_none() {
        bail!("no folder of a server that may be killed: name it with --cluster");
    }
    let counts = Arc::new(Counts::default());
    let progress = std::io::stdout()
        .is_terminal()
        .then(|| tokio::spawn(show(counts.clone(), options.seconds)));
    let violations = play_rounds(target, options, &counts).await;
    if let Some(progress) = progress {
        progress.abort();
        println!();
    }
    print(&counts, &options.faults);
    violations
}

/// Runs rounds until the time is up or one has violations.
async fn play_rounds(
    target: &Target,
    options: &Options,
    counts: &Arc<Counts>,
) -> Result<Vec<String>> {
    let rounds = (options.seconds / SECONDS_A_ROUND).max(1);
    let faults = Arc::new(options.faults.clone());
    let started = Instant::now();
    for round in 0..rounds {
        // On a busy machine, rounds overrun, so skip the remaining ones when the time is up.
        if round > 0 && started.elapsed().as_secs() >= options.seconds {
            break;
        }
        let seed = options.seed.wrapping_add(round * SEEDS_A_ROUND);
        let name = format!("round_{round}");
        let seconds = options.seconds / rounds;
        let create = format!("CREATE DATABASE {name} TEMPLATE template0");
        target.connect().await?.batch_execute(&create).await?;
        let load = Load {
            target: target.in_database(&name),
            seed,
            clients: options.clients,
            length: Length {
                calls: usize::MAX,
                time: Duration::from_secs(seconds),
            },
            faults: faults.clone(),
            server: options.server.clone(),
            counts: counts.clone(),
        };
        load.target.install(first_version(&load).await?).await?;
        let violations = mixed::play(load).await?;
        let admin = target.connect().await?;
        if !violations.is_empty() {
            let version = admin.query_one("SHOW server_version", &[]).await?;
            let version: &str = version.get(0);
            let edition = match target.edition {
                Edition::Extension => "",
                Edition::Sql => " EDITION=sql",
            };
            println!(
                "\n  on PostgreSQL {version}, after {round} rounds without a violation; this one again:\n  \
                 make stress SEED={seed} SECONDS={seconds} FAULTS={} PG={}{edition}",
                options.faults,
                version.split('.').next().unwrap_or_default()
            );
            return Ok(violations);
        }
        let drop = format!("DROP DATABASE {name} WITH (FORCE)");
        admin.batch_execute(&drop).await?;
    }
    Ok(Vec::new())
}

/// Returns the VERSION clause for CREATE EXTENSION: 0.9.0 if the `Update` fault is enabled and the server has it.
async fn first_version(load: &Load) -> Result<&'static str> {
    let is_updated = load.faults.contains(Fault::Update);
    let has_it = is_updated && has_old_release(&load.target.connect().await?).await?;
    Ok(if has_it { "VERSION '0.9.0'" } else { "" })
}

/// Keeps a progress line updated on the terminal.
async fn show(counts: Arc<Counts>, seconds: u64) {
    let started = Instant::now();
    loop {
        let faults = counts.sum(FAULT);
        print!(
            "\r  {:>4} of {seconds} s  {:>9} calls  {faults:>5} faults ",
            started.elapsed().as_secs(),
            counts.get(CALLS)
        );
        let _ = std::io::stdout().flush();
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
}

/// The prefix of the names under which faults are counted.
pub const FAULT: &str = "fault: ";

fn print(counts: &Counts, faults: &Faults) {
    let of = |fault: Fault| counts.get(&format!("{FAULT}{}", fault.name()));
    let kills = [Fault::Kill, Fault::Crash, Fault::Stop]
        .map(of)
        .iter()
        .sum();
    let mut lines = vec![
        (CALLS.to_owned(), counts.get(CALLS)),
        ("kills".to_owned(), kills),
    ];
    lines.extend(
        faults
            .iter()
            .map(|fault| (format!("{FAULT}{}", fault.name()), of(fault))),
    );
    lines.extend(
        [MAINTENANCE, BAD_INPUTS, KEYS, DOUBLE_EFFECTS, LOST_RECORDS]
            .map(|name| (name.to_owned(), counts.get(name))),
    );
    for (name, count) in lines {
        println!("  {name:<22} {count:>10}");
    }
}
