//! Runs a load with the server's pgbench, whose low client overhead has little effect on the measurements.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{bail, Context, Result};

use crate::server::{Server, CALLER, EDITION_CALLER, SPI_CALLER};

/// An order of 8 kB, which scripts use as `:large`.
const LARGE_BODY: &str = include_str!("../scripts/order.json");

/// One variant in a comparison: a script in `scripts/`, and the role that runs it.
#[derive(Clone, Copy)]
pub struct Contender {
    pub name: &'static str,
    pub script: &'static str,
    pub user: &'static str,
}

/// A script that the ordinary application role runs.
pub const fn contender(name: &'static str, script: &'static str) -> Contender {
    Contender {
        name,
        script,
        user: CALLER,
    }
}

impl Contender {
    /// The same script, calling the SQL edition.
    pub const fn in_edition(self, name: &'static str) -> Self {
        Self {
            name,
            user: EDITION_CALLER,
            ..self
        }
    }
}

pub const DEBIT: Contender = contender("debit_once", "debit_once");
pub const DEBIT_EDITION: Contender = DEBIT.in_edition("debit_once, SQL edition");
pub const DEBIT_SPI: Contender = Contender {
    user: SPI_CALLER,
    ..contender("debit_once, SPI", "debit_once")
};
pub const BARE: Contender = contender("bare UPDATE", "bare_update");
pub const TYPED: Contender = contender("one statement, typed table", "typed");
pub const ONE_STATEMENT: Contender = contender("one statement, same table", "one_statement");
pub const BY_HAND: Contender = contender("PL/pgSQL function, typed table", "by_hand");

pub const RUN_ONCE: Contender = contender("run_once", "run_once");
pub const RUN_ONCE_EDITION: Contender = RUN_ONCE.in_edition("run_once, SQL edition");
pub const RUN_SQL_ONCE: Contender = contender("run_sql_once", "run_sql_once");
pub const RUN_MINIMAL: Contender = contender("one statement, minimal table", "run_minimal");

pub const REPLAY: Contender = contender("replay", "replay");
pub const REPLAY_EDITION: Contender = REPLAY.in_edition("replay, SQL edition");
pub const STORED_REPLY: Contender = contender("SELECT by primary key", "stored_reply");

#[derive(Clone, Copy)]
pub enum Length {
    Seconds(u64),
    /// The total for all clients.
    Transactions(u64),
}

#[derive(Clone, Copy)]
pub struct Load<'a> {
    pub database: &'a str,
    pub clients: u64,
    pub length: Length,
    /// Account IDs are drawn from 1 to this number.
    pub accounts: u64,
    /// The value of `synchronous_commit`.
    pub synchronous: bool,
    /// The same seed produces the same accounts and keys.
    pub seed: Option<u64>,
}

pub struct Done {
    pub rate: f64,
    pub transactions: u64,
}

/// The latency of each transaction in a run.
pub struct Latencies(Vec<Latency>);

struct Latency {
    /// The end time, in seconds since the Unix epoch.
    ended: f64,
    milliseconds: f64,
}

impl Latencies {
    /// Returns the p99 latency in milliseconds of the transactions that ended between `from` and `to` (Unix time).
    pub fn p99(&self, from: f64, to: f64) -> Result<f64> {
        let within = self.0.iter().filter(|one| (from..=to).contains(&one.ended));
        let mut sorted: Vec<f64> = within.map(|one| one.milliseconds).collect();
        sorted.sort_by(f64::total_cmp);
        let place = sorted.len() * 99 / 100;
        sorted
            .get(place)
            .copied()
            .context("no transaction ended in that time")
    }
}

impl Load<'_> {
    pub fn run(&self, server: &Server, contender: Contender) -> Result<Done> {
        self.run_with(server, contender, &[])
    }

    /// Like `run`, but returns the latency of each transaction.
    pub fn latencies(&self, server: &Server, contender: Contender) -> Result<Latencies> {
        let folder = std::env::temp_dir().join(format!("idempotency-bench-{}", std::process::id()));
        fs::create_dir_all(&folder)
            .with_context(|| format!("cannot create {}", folder.display()))?;
        let prefix = format!("--log-prefix={}", folder.join("log").display());
        let done = self.run_with(server, contender, &["--log", &prefix]);
        let latencies = done.and_then(|_| read_logs(&folder));
        fs::remove_dir_all(&folder)?;
        latencies
    }

    fn run_with(&self, server: &Server, contender: Contender, more: &[&str]) -> Result<Done> {
        let script = Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("scripts")
            .join(contender.script)
            .with_extension("sql");
        let operation = match contender.script {
            name if name.starts_with("run_") => "take:v1",
            name if name.starts_with("reserve") || name.starts_with("attempt") => "order:v1",
            _ => "debit:v1",
        };
        // More threads than CPUs would only add contention.
        let processors = std::thread::available_parallelism().map_or(1, |n| n.get() as u64);
        let mut command = Command::new(&server.pgbench);
        command
            .args(["--no-vacuum", "--protocol=prepared"])
            .arg(format!("--file={}", script.display()))
            .arg(format!("--client={}", self.clients))
            .arg(format!("--jobs={}", processors.min(self.clients)))
            .arg(format!("--define=accounts={}", self.accounts))
            .arg("--define=amount=1")
            .arg(format!("--define=operation={operation}"))
            .arg("--define=seeded=replay")
            .arg(r#"--define=small={"item": "lamp", "quantity": 2}"#)
            .arg(format!("--define=large={LARGE_BODY}"))
            .arg(format!("--host={}", server.host))
            .arg(format!("--port={}", server.port))
            .arg(format!("--username={}", contender.user))
            .env(
                "PGOPTIONS",
                format!(
                    "-c synchronous_commit={}",
                    if self.synchronous { "on" } else { "off" }
                ),
            );
        match self.length {
            Length::Seconds(seconds) => command.arg(format!("--time={seconds}")),
            Length::Transactions(all) => command.arg(format!(
                "--transactions={}",
                all.div_ceil(self.clients).max(1)
            )),
        };
        command.args(more);
        if let Some(seed) = self.seed {
            command.arg(format!("--random-seed={seed}"));
        }
        let output = command
            .arg(self.database)
            .output()
            .with_context(|| format!("cannot run {}", server.pgbench.display()))?;
        let told = String::from_utf8_lossy(&output.stdout);
        if !output.status.success() {
            let errors = String::from_utf8_lossy(&output.stderr);
            bail!("pgbench, {}: {}", contender.name, errors.trim());
        }
        Ok(Done {
            rate: figure(&told, "tps = ")?,
            transactions: figure(&told, "number of transactions actually processed: ")? as u64,
        })
    }
}

/// Reads pgbench's transaction logs. A line has the client, the transaction number, the latency in microseconds, the
/// script, and the end time as seconds and microseconds.
fn read_logs(folder: &Path) -> Result<Latencies> {
    let mut latencies = Vec::new();
    for file in fs::read_dir(folder)? {
        for line in fs::read_to_string(file?.path())?.lines() {
            let fields: Vec<f64> = line
                .split(' ')
                .filter_map(|field| field.parse().ok())
                .collect();
            let [_, _, microseconds, _, seconds, fraction, ..] = fields[..] else {
                bail!("pgbench logged '{line}'");
            };
            latencies.push(Latency {
                ended: seconds + fraction / 1e6,
                milliseconds: microseconds / 1e3,
            });
        }
    }
    Ok(Latencies(latencies))
}

/// Parses the number that follows `label` in pgbench's output.
fn figure(report: &str, label: &str) -> Result<f64> {
    let number = report
        .split_once(label)
        .and_then(|(_, rest)| rest.split([' ', '/', '\n']).next())
        .with_context(|| format!("pgbench did not tell '{label}'"))?;
    Ok(number.parse()?)
}
