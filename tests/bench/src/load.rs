//! Runs a load with the server's pgbench, whose low client overhead has little effect on the measurements.

use std::fs;
use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{bail, Context, Result};

use crate::server::{Server, CALLER, EDITION_CALLER};

/// A request's fingerprint and its response, as the HTTP packages store them.
pub const REQUEST: &str = r#"{"method": "POST", "path": "/orders", "body": "9f9f9f9f9f9f9f9f9f9f9f9f9f9f9f9f9f9f9f9f9f9f9f9f9f9f9f9f9f9f9f9f"}"#;
pub const RESPONSE: &str = r#"{"version": 1, "headers": ["content-type: application/json"], "body": "eyJpZCI6IDEyMzQ1NiwgIml0ZW0iOiAibGFtcCJ9"}"#;

/// One variant in a comparison: a script in `scripts/`, and the role that runs it.
#[derive(Clone, Copy)]
pub struct Contender {
    pub name: &'static str,
    pub script: &'static str,
    pub user: &'static str,
    pub operation: &'static str,
}

/// A script that the ordinary application role runs.
pub const fn contender(name: &'static str, script: &'static str) -> Contender {
    Contender {
        name,
        script,
        user: CALLER,
        operation: "debit:v1",
    }
}

impl Contender {
    /// The same script, with another `:operation`.
    pub const fn of(self, operation: &'static str) -> Self {
        Self { operation, ..self }
    }

    /// The same script, calling the SQL edition.
    pub const fn in_edition(self, name: &'static str) -> Self {
        Self {
            name,
            user: EDITION_CALLER,
            ..self
        }
    }
}

/// How a script gets its `:key`.
#[derive(Clone, Copy)]
pub enum Keys {
    /// A random number of 19 digits, which pgbench generates.
    Random,
    /// A random UUID. It costs a round trip, so it suits only benchmarks that measure no time.
    Uuid,
    /// The key of the seeded records, which makes every call a retry.
    Seeded,
}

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
    pub keys: Keys,
    /// The `:response` of reservations and attempts.
    pub response: &'a str,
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
    pub fn synchronous(self) -> Self {
        Self {
            synchronous: true,
            ..self
        }
    }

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

    /// Returns the contender's script, preceded by the commands that choose its account and key.
    fn script(&self, contender: Contender) -> Result<String> {
        let path = Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("scripts")
            .join(contender.script)
            .with_extension("sql");
        let script =
            fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))?;
        let key = match self.keys {
            Keys::Random => r"\set key random(1000000000000000000, 9000000000000000000)",
            Keys::Uuid => r"SELECT gen_random_uuid() AS key \gset",
            Keys::Seeded => "",
        };
        let accounts = self.accounts;
        Ok(format!(
            "\\set account random(1, {accounts})\n{key}\n{script}"
        ))
    }

    fn run_with(&self, server: &Server, contender: Contender, more: &[&str]) -> Result<Done> {
        let script = self.script(contender)?;
        // More threads than CPUs would only add contention.
        let processors = std::thread::available_parallelism().map_or(1, |n| n.get() as u64);
        let mut command = Command::new(&server.pgbench);
        command
            .args(["--no-vacuum", "--protocol=prepared", "--file=-"])
            .arg(format!("--client={}", self.clients))
            .arg(format!("--jobs={}", processors.min(self.clients)))
            .arg("--define=amount=1")
            .arg(format!("--define=operation={}", contender.operation))
            .arg("--define=key=replay")
            .arg(format!("--define=request={REQUEST}"))
            .arg(format!("--define=response={}", self.response))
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
        let mut pgbench = command
            .arg(self.database)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .with_context(|| format!("cannot run {}", server.pgbench.display()))?;
        let input = pgbench.stdin.as_mut().context("pgbench has no input")?;
        input.write_all(script.as_bytes())?;
        let output = pgbench.wait_with_output()?;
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
