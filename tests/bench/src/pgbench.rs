//! A running pgbench process, and its results.

use std::fs;
use std::io::{self, Write};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result, bail, ensure};
use rustix::process::{Pid, Signal, kill_process};

/// Dropping it kills the process, which may be paused.
pub struct Pgbench {
    process: Child,
    name: &'static str,
}

pub struct Done {
    pub rate: f64,
}

impl Pgbench {
    /// Runs `command`, which reads `script` from its standard input. Errors contain `name`.
    pub fn start(name: &'static str, command: &mut Command, script: &str) -> Result<Self> {
        // When the shell that started the benchmark exits, the kernel sends SIGHUP to the benchmark's process group if
        // that has a paused member.
        let process = command
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .with_context(|| format!("cannot run {:?}", command.get_program()))?;
        let mut pgbench = Self { process, name };
        let input = pgbench.process.stdin.take();
        input.context("no input")?.write_all(script.as_bytes())?;
        Ok(pgbench)
    }

    pub fn signal(&self, signal: Signal) -> Result<()> {
        Ok(kill_process(Pid::from_child(&self.process), signal)?)
    }

    /// Waits for the end of the run. Fails if any client has failed.
    pub fn finish(mut self) -> Result<Done> {
        // The report is too short to fill its pipe while the errors are read.
        let errors = io::read_to_string(self.process.stderr.take().context("no output")?)?;
        let report = io::read_to_string(self.process.stdout.take().context("no output")?)?;
        let status = self.process.wait()?;
        ensure!(
            status.success(),
            "pgbench, {}: {status}: {}",
            self.name,
            errors.trim()
        );
        Ok(Done {
            rate: number_after(&report, "tps = ")?,
        })
    }
}

impl Drop for Pgbench {
    fn drop(&mut self) {
        let _ = self.process.kill().and_then(|()| self.process.wait());
    }
}

fn number_after(report: &str, label: &str) -> Result<f64> {
    let number = report
        .split_once(label)
        .and_then(|(_, rest)| rest.split([' ', '/', '\n']).next())
        .with_context(|| format!("pgbench did not report '{label}'"))?;
    Ok(number.parse()?)
}

/// The latency of each transaction in a run.
pub struct Latencies(Vec<Latency>);

struct Latency {
    /// The end time, in seconds since the Unix epoch.
    ended: f64,
    milliseconds: f64,
}

impl Latencies {
    /// Reads pgbench's transaction logs. A line has the client, the transaction number, the latency in microseconds,
    /// the script, and the end time as seconds and microseconds.
    pub fn read(folder: &Path) -> Result<Self> {
        let mut latencies = Vec::new();
        for file in fs::read_dir(folder)? {
            for line in fs::read_to_string(file?.path())?.lines() {
                // The end of the run has interrupted this transaction's retries.
                if line.contains("failed") {
                    continue;
                }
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
        Ok(Self(latencies))
    }

    /// Returns the milliseconds of the transactions that ended between `from` and `to` (Unix time). Those of each client
    /// are in order.
    pub fn between(&self, from: f64, to: f64) -> Vec<f64> {
        let within = self.0.iter().filter(|one| (from..to).contains(&one.ended));
        within.map(|one| one.milliseconds).collect()
    }

    /// Returns the 99th percentile of [`Self::between`].
    pub fn p99(&self, from: f64, to: f64) -> Result<f64> {
        let mut sorted = self.between(from, to);
        sorted.sort_by(f64::total_cmp);
        let place = sorted.len() * 99 / 100;
        sorted
            .get(place)
            .copied()
            .context("no transaction ended in that time")
    }
}
