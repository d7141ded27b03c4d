//! Runs a load with the server's pgbench, whose low client overhead has little effect on the measurements.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};

use crate::pgbench::{Done, Latencies, Pgbench};
use crate::server::{CALLER, EDITION_CALLER, Server};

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
    /// Whether the statements are prepared. Otherwise, the server parses and plans them for each call.
    pub prepared: bool,
    /// Whether transactions run at SERIALIZABLE instead of READ COMMITTED. After a serialization failure, a
    /// transaction is retried with the same key, and counts once. Requires `Length::Seconds`.
    pub serializable: bool,
    pub keys: Keys,
    /// The `:response` of reservations and attempts.
    pub response: &'a str,
}

impl Load<'_> {
    pub fn synchronous(self) -> Self {
        Self {
            synchronous: true,
            ..self
        }
    }

    pub fn serializable(self) -> Self {
        Self {
            serializable: true,
            ..self
        }
    }

    pub fn run(&self, server: &Server, contender: Contender) -> Result<Done> {
        self.start(server, contender, None)?.finish()
    }

    /// Like `run`, but returns the latency of each transaction.
    pub fn latencies(&self, server: &Server, contender: Contender) -> Result<Latencies> {
        let log = tempfile::tempdir()?;
        self.start(server, contender, Some(log.path()))?.finish()?;
        Latencies::read(log.path())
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

    /// Starts the load. If `log` names a directory, pgbench logs each transaction there.
    pub fn start(
        &self,
        server: &Server,
        contender: Contender,
        log: Option<&Path>,
    ) -> Result<Pgbench> {
        let protocol = if self.prepared {
            "prepared"
        } else {
            "extended"
        };
        let script = self.script(contender)?;
        // More threads than CPUs would only add contention.
        let processors = std::thread::available_parallelism().map_or(1, |n| n.get() as u64);
        let mut command = Command::new(&server.pgbench);
        command
            .args(["--no-vacuum", "--protocol", protocol, "--file=-"])
            .arg(format!("--client={}", self.clients))
            .arg(format!("--jobs={}", processors.min(self.clients)))
            .arg("--define=amount=1")
            .arg(format!("--define=operation={}", contender.operation))
            .arg("--define=key=replay")
            .arg(format!("--define=request={REQUEST}"))
            .arg(format!("--define=response={}", self.response))
            .arg(format!("--host={}", server.host))
            .arg(format!("--port={}", server.port))
            .arg(format!("--username={}", contender.user));
        let mut options = format!("-c synchronous_commit={}", self.synchronous);
        if self.serializable {
            options.push_str(" -c default_transaction_isolation=serializable");
            command.arg("--max-tries=0");
        }
        command.env("PGOPTIONS", options);
        match self.length {
            Length::Seconds(seconds) => command.arg(format!("--time={seconds}")),
            Length::Transactions(all) => command.arg(format!(
                "--transactions={}",
                all.div_ceil(self.clients).max(1)
            )),
        };
        if let Some(folder) = log {
            command
                .args(["--log", "--log-prefix"])
                .arg(folder.join("log"));
        }
        Pgbench::start(contender.name, command.arg(self.database), &script)
    }
}
