//! Stress test: runs many concurrent sessions against the `idempotency` extension, and checks its invariants.
//!
//! Needs a dedicated database, and creates the extension there if necessary. Each worker generates its calls from the
//! seed and its own number, so a seed reproduces the calls but not their interleaving. If there are violations, prints
//! them and exits with status 1.

mod attempts;
mod bad_input;
mod batches;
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

use anyhow::{Context, Result, bail};
use clap::{Parser, ValueEnum};

use crate::edition::Edition;
use crate::faults::{Faults, Server};
use crate::mixed::{Length, USUAL_CALLS};
use crate::session::{Session, Target};

#[derive(Parser)]
#[command(about = "Stress test of the idempotency extension")]
struct Options {
    /// The mode to run. By default, all modes except faults.
    mode: Option<Mode>,
    /// The edition to install and test.
    #[arg(long, env = "EDITION", default_value = "extension")]
    edition: Edition,
    /// Host name, or the directory of a Unix socket.
    #[arg(long, env = "PGHOST", default_value = "/tmp")]
    host: String,
    #[arg(long, env = "PGPORT", default_value_t = 5432)]
    port: u16,
    /// A superuser, needed to create the extension and terminate backends.
    #[arg(long, env = "PGUSER", default_value = "postgres")]
    user: String,
    #[arg(long, env = "PGDATABASE", default_value = "postgres")]
    dbname: String,
    /// Seed for generating calls. Random by default, and always printed.
    #[arg(long)]
    seed: Option<u64>,
    /// Number of workers in the mixed workload.
    #[arg(long, default_value_t = 24)]
    clients: usize,
    /// Transactions per worker in the mixed workload. Default: 500, or unlimited with --seconds.
    #[arg(long)]
    calls: Option<usize>,
    /// Seconds after which the workers of the mixed workload stop.
    #[arg(long)]
    seconds: Option<u64>,
    /// Number of rounds in the same-key mode.
    #[arg(long, default_value_t = 40)]
    rounds: usize,
    /// Number of sequences in the attempts mode.
    #[arg(long, default_value_t = attempts::USUAL_SEQUENCES)]
    sequences: u64,
    /// Seconds after which a mode counts as hung, in addition to its requested duration.
    #[arg(long, default_value_t = 180)]
    patience: u64,
    /// Faults to inject in the faults mode: all, none, or a comma-separated list.
    #[arg(long, default_value = "all")]
    faults: Faults,
    /// Directory that contains the 'data' directory of a server that may be killed.
    #[arg(long, env = "HARNESS_CLUSTER")]
    cluster: Option<PathBuf>,
    /// Program that restarts that server. Its argument is a pg_ctl shutdown mode.
    #[arg(long, default_value = "tests/harness/restart.sh")]
    restart: PathBuf,
    /// Program that fails that server over to a new standby.
    #[arg(long, default_value = "tests/stress/promote.sh")]
    promote: PathBuf,
    /// Directory with two small file systems, 'data' and 'wal', that hold the server's files.
    #[arg(long, env = "STRESS_DISKS")]
    disks: Option<PathBuf>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
enum Mode {
    /// Random calls with retries, rollbacks, savepoints, isolation levels and disconnects.
    Mixed,
    /// 64 sessions send the same key concurrently, for several rounds.
    SameKey,
    /// 50 sessions with distinct keys try to overdraw one account.
    Spend,
    /// Overlapping batches and single calls use the same keys and accounts.
    Batches,
    /// Consumers are terminated while a broker redelivers messages.
    Consumers,
    /// Random sequences of calls on attempts, checked against a model.
    Attempts,
    /// Expired attempts are taken over while 16 workers run live ones.
    Recovery,
    /// The mixed workload while the server is killed, stopped and altered. Runs only if selected.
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
            Mode::Batches,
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
                Mode::Batches => batches::run(&target, seed).await,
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
