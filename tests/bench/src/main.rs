//! Benchmarks the `idempotency` extension against hand-written and unprotected SQL.
//!
//! `make bench` builds the extension, starts a temporary server and runs this program. The benchmarks are in
//! `measures/`. `actions.rs` lists the contenders, `load.rs` runs pgbench, `turns.rs` and `rounds.rs` alternate them, and
//! `report.rs` and `chart.rs` write the results. An error in a benchmark fails the run, but a missed performance target
//! does not.

mod actions;
mod chart;
mod circumstances;
mod database;
mod load;
mod measures;
mod pgbench;
mod pool;
mod report;
mod rounds;
mod server;
mod turns;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Instant;

use anyhow::{Context, Result, bail};
use clap::Parser;

use crate::load::{Keys, Length, Load, RESPONSE};
use crate::measures::{BACKLOG, MEASURES, METHOD, RETIRED, STEADY};
use crate::report::{Failure, Report};
use crate::server::Server;

#[derive(Parser)]
#[command(about = "Benchmark of the idempotency extension")]
struct Options {
    /// The directory of the server's Unix socket. The server must run on this machine.
    #[arg(long)]
    host: String,
    #[arg(long, default_value_t = 5432)]
    port: u16,
    #[arg(long, default_value = "pgbench")]
    pgbench: PathBuf,
    /// The loopback port of a PgBouncer in front of that server.
    #[arg(long)]
    pooler: Option<u16>,
    /// The socket directory of a second server, whose `shared_buffers` is a few megabytes.
    #[arg(long)]
    small: Option<String>,
    /// The output directory for figures.md, figures.svg and headline.svg.
    #[arg(long)]
    out: PathBuf,
    /// The source revision, to be named in the report.
    #[arg(long, default_value = "")]
    commit: String,
    /// How long each contender runs in a round.
    #[arg(long, default_value_t = 3)]
    seconds: u64,
    #[arg(long, default_value_t = 4)]
    clients: u64,
    #[arg(long, default_value_t = 5)]
    rounds: usize,
    #[arg(long, default_value_t = 100_000)]
    accounts: u64,
    /// The number of records for measuring WAL, purging and imports. Default: 200,000, or 1,000,000 with --long.
    #[arg(long)]
    rows: Option<u64>,
    /// Measures growth to ten million records instead of one million, and WAL and memory at one million.
    #[arg(long)]
    long: bool,
    /// Runs only these comma-separated benchmarks (see --list), and saves results in the subdirectory `partial`.
    #[arg(long, value_delimiter = ',')]
    only: Vec<String>,
    /// Lists the benchmarks.
    #[arg(long)]
    list: bool,
}

/// The servers and parameters that all benchmarks share.
pub struct Bench {
    server: Server,
    pooler: Option<u16>,
    small: Option<String>,
    out: PathBuf,
    seconds: u64,
    clients: u64,
    rounds: usize,
    accounts: u64,
    rows: u64,
    long: bool,
}

impl Bench {
    /// Returns the default load for a database, with asynchronous commit.
    fn load<'a>(&self, database: &'a str) -> Load<'a> {
        Load {
            database,
            clients: self.clients,
            length: Length::Seconds(self.seconds),
            accounts: self.accounts,
            synchronous: false,
            prepared: true,
            serializable: false,
            keys: Keys::Random,
            response: RESPONSE,
        }
    }
}

/// The database that most benchmarks share.
const DATABASE: &str = "bench";

fn main() -> ExitCode {
    match run() {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Runs the selected benchmarks, and returns whether all finished without an error.
fn run() -> Result<bool> {
    let options = Options::parse();
    if options.list {
        for measure in MEASURES {
            println!("{:12} {}", measure.name, measure.title);
        }
        return Ok(true);
    }
    for name in &options.only {
        if RETIRED.contains(&name.as_str()) {
            eprintln!("warning: skipping '{name}', which has been removed; see --list");
        } else if !MEASURES.iter().any(|measure| measure.name == name) {
            bail!("there is no benchmark '{name}'; see --list");
        }
    }
    if options.only.len() > 1 && options.only.iter().any(|name| name == STEADY) {
        bail!("run '{STEADY}' alone: its server settings would distort the other measures");
    }
    if options.rounds == 0 || options.seconds == 0 || options.clients == 0 || options.accounts == 0
    {
        bail!("seconds, clients, rounds and accounts must be positive");
    }
    let bench = Bench {
        server: Server {
            host: options.host,
            port: options.port,
            pgbench: options.pgbench,
        },
        pooler: options.pooler,
        small: options.small,
        out: options.out,
        seconds: options.seconds,
        clients: options.clients,
        rounds: options.rounds,
        accounts: options.accounts,
        rows: options
            .rows
            .unwrap_or(if options.long { 1_000_000 } else { 200_000 }),
        long: options.long,
    };
    fs::create_dir_all(&bench.out)
        .with_context(|| format!("cannot create {}", bench.out.display()))?;
    let mut report = Report {
        circumstances: circumstances::tell(&bench, &options.commit)?,
        ..Report::default()
    };

    step("accounts and first calls", || {
        database::roles(&bench.server)?;
        database::create(&bench.server, DATABASE, bench.accounts)?;
        database::seed(&bench.server, DATABASE, bench.accounts)?;
        database::add_edition(&bench.server, DATABASE)?;
        bench.server.settle(DATABASE)?;
        database::check_ways(&bench.server, DATABASE)
    })?;
    for measure in MEASURES {
        let is_named = options.only.iter().any(|name| name == measure.name);
        let is_default =
            options.only.is_empty() && ![STEADY, METHOD, BACKLOG].contains(&measure.name);
        if !is_named && !is_default {
            continue;
        }
        if let Err(error) = step(measure.title, || (measure.run)(&bench, &mut report)) {
            println!("  FAILED: {error:#}");
            report.failures.push(Failure {
                measure: measure.title,
                error: format!("{error:#}"),
            });
        }
    }

    println!("\n{}", report.markdown());
    // A partial run must not overwrite the results of a complete one.
    if options.only.is_empty() {
        keep(&bench.out, &report)?;
    } else {
        keep(&bench.out.join("partial"), &report)?;
    }
    Ok(report.failures.is_empty())
}

fn keep(out: &Path, report: &Report) -> Result<()> {
    fs::create_dir_all(out).with_context(|| format!("cannot create {}", out.display()))?;
    let figures = out.join("figures.md");
    let chart = out.join("figures.svg");
    fs::write(&figures, report.markdown())
        .with_context(|| format!("cannot write {}", figures.display()))?;
    chart::draw(&chart, report, &chart::figures())?;
    chart::draw(&out.join("headline.svg"), report, &chart::headline())?;
    println!("kept in {} and {}", figures.display(), chart.display());
    Ok(())
}

fn step<T>(title: &str, work: impl FnOnce() -> Result<T>) -> Result<T> {
    let started = Instant::now();
    println!("{title} ...");
    let done = work();
    println!("  {:.0} s", started.elapsed().as_secs_f64());
    done
}
