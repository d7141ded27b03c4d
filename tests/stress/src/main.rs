//! Many real backends at once against the `idempotency` extension, and the totals they must keep.
//!
//! Needs a database of its own; creates the extension in it if it is not there. Each worker draws
//! its calls from `seed + worker`, so the calls of a run are repeated by its seed (their
//! interleaving is the server's). Exits with 1 and one line for each violation found.

mod attempts;
mod bad_input;
mod call;
mod consumers;
mod counts;
mod edition;
mod faults;
mod history;
mod maintenance;
mod mixed;
mod oracle;
mod plan;
mod same_key;
mod session;
mod spend;
mod stream;
mod transaction;
mod work;
mod worker;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{bail, Context, Result};
use clap::{Parser, ValueEnum};

use crate::edition::Edition;
use crate::faults::{Faults, Server};
use crate::mixed::{Length, USUAL_CALLS};
use crate::session::{Session, Target};

#[derive(Parser)]
#[command(about = "Stress test of the idempotency extension")]
struct Options {
    /// What to run; everything if none is given.
    mode: Option<Mode>,
    /// The edition to install and test.
    #[arg(long, env = "EDITION", default_value = "extension")]
    edition: Edition,
    /// Host name, or the folder of a Unix socket.
    #[arg(long, env = "PGHOST", default_value = "/tmp")]
    host: String,
    #[arg(long, env = "PGPORT", default_value_t = 5432)]
    port: u16,
    /// A superuser: it creates the extension and ends backends.
    #[arg(long, env = "PGUSER", default_value = "postgres")]
    user: String,
    #[arg(long, env = "PGDATABASE", default_value = "postgres")]
    dbname: String,
    /// Random when left out; always printed.
    #[arg(long)]
    seed: Option<u64>,
    /// Workers of the mixed workload.
    #[arg(long, default_value_t = 24)]
    clients: usize,
    /// Transactions of each worker of the mixed workload; 500, or no limit where seconds are given.
    #[arg(long)]
    calls: Option<usize>,
    /// Seconds after which the workers of the mixed workload stop.
    #[arg(long)]
    seconds: Option<u64>,
    /// Rounds of the same-key mode.
    #[arg(long, default_value_t = 40)]
    rounds: usize,
    /// Sequences of the attempts mode.
    #[arg(long, default_value_t = attempts::USUAL_SEQUENCES)]
    sequences: u64,
    /// Seconds after which a mode counts as hanging; the mixed workload's own length comes on top.
    #[arg(long, default_value_t = 180)]
    patience: u64,
    /// What is done to the server in the faults mode: all, none, or names with commas.
    #[arg(long, default_value = "all")]
    faults: Faults,
    /// Folder of a server that may be killed, with its 'data' in it.
    #[arg(long, env = "HARNESS_CLUSTER")]
    cluster: Option<PathBuf>,
    /// Program that starts that server again; its argument is a mode of pg_ctl.
    #[arg(long, default_value = "tests/harness/restart.sh")]
    restart: PathBuf,
    /// Program that puts a standby in its place.
    #[arg(long, default_value = "tests/stress/promote.sh")]
    promote: PathBuf,
    /// Folder of two small file systems, 'data' and 'wal', that the server's files are on.
    #[arg(long, env = "STRESS_DISKS")]
    disks: Option<PathBuf>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
enum Mode {
    /// Random calls, retries, roll-backs, savepoints, levels, disconnects.
    Mixed,
    /// 64 sessions send one key at once, round after round.
    SameKey,
    /// 50 sessions with keys of their own spend more than there is.
    Spend,
    /// Consumers that are killed, and a broker that delivers again.
    Consumers,
    /// Random sequences of calls on attempts, against a model.
    Attempts,
    /// Attempts of the dead are taken over, beside sixteen workers who are alive.
    Recovery,
    /// The mixed workload while the server is killed, stopped and changed. Only where it is asked for.
    Faults,
}

#[tokio::main]
async fn main() -> ExitCode {
    match run().await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            println!("FAILED: {error:#}");
            ExitCode::FAILURE
        }
    }
}

async fn run() -> Result<()> {
    let options = Options::parse();
    let seed = options.seed.unwrap_or_else(|| rand::random::<u32>().into());
    println!("seed {seed} (repeat with --seed {seed})");
    let target = Target::new(
        &options.host,
        options.port,
        &options.user,
        &options.dbname,
        options.edition,
    );
    prepare(&target).await?;

    let modes = match options.mode {
        Some(mode) => vec![mode],
        None => vec![
            Mode::SameKey,
            Mode::Spend,
            Mode::Consumers,
            Mode::Attempts,
            Mode::Recovery,
            Mode::Mixed,
        ],
    };
    let length = Length {
        calls: options.calls.unwrap_or(if options.seconds.is_some() {
            usize::MAX
        } else {
            USUAL_CALLS
        }),
        time: options.seconds.map_or(Duration::MAX, Duration::from_secs),
    };
    let under_faults = faults::Options {
        seed,
        seconds: options.seconds.unwrap_or(60),
        clients: options.clients,
        faults: options.faults.supported_by(options.edition),
        server: options.cluster.map(|folder| Server {
            folder,
            restart: options.restart,
            promote: options.promote,
            disks: options.disks,
        }),
    };
    let mut violations = Vec::new();
    for mode in modes {
        println!("{}", name(mode));
        let run = async {
            match mode {
                Mode::Mixed => mixed::run(&target, seed, options.clients, length).await,
                Mode::SameKey => same_key::run(&target, options.rounds).await,
                Mode::Spend => spend::run(&target, seed).await,
                Mode::Consumers => consumers::run(&target, seed).await,
                Mode::Attempts => attempts::run(&target, seed, options.sequences).await,
                Mode::Recovery => attempts::recovery::run(&target).await,
                Mode::Faults => faults::run(&target, &under_faults).await,
            }
        };
        let patience = Duration::from_secs(options.patience);
        let limit = match mode {
            Mode::Mixed => length.limit(patience),
            Mode::Faults => patience + Duration::from_secs(under_faults.seconds),
            Mode::Attempts => patience + Duration::from_secs(options.sequences / 50),
            _ => patience,
        };
        match tokio::time::timeout(limit, run).await {
            Ok(found) => violations.extend(found.with_context(|| name(mode))?),
            Err(_) => violations.push(format!(
                "{} hangs: no end in {} s",
                name(mode),
                limit.as_secs()
            )),
        }
    }
    if violations.is_empty() {
        println!("ok");
        return Ok(());
    }
    for violation in violations.iter().take(20) {
        println!("VIOLATION: {violation}");
    }
    bail!("{} violations, seed {seed}", violations.len())
}

fn name(mode: Mode) -> String {
    mode.to_possible_value()
        .map(|value| value.get_name().to_owned())
        .unwrap_or_default()
}

async fn prepare(target: &Target) -> Result<()> {
    target
        .install("")
        .await
        .context("cannot connect and install")?;
    let session = Session::open(target).await?;
    if session.number("SELECT count(*) FROM account").await? != 0 {
        bail!("table account is not empty: this needs a database of its own");
    }
    Ok(())
}
