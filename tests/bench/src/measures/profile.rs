//! Uses `perf` to measure how the server's CPU time is divided among the extension, B-tree code and the kernel.

use std::fs;
use std::process::Command;

use anyhow::{ensure, Context, Result};

use crate::load::{Contender, Length, Load, DEBIT, DEBIT_SPI, RUN_ONCE};
use crate::report::Report;
use crate::{Bench, DATABASE};

const SECONDS: u64 = 4;
/// Samples all CPUs with a timer, because virtual machines often have no hardware counters.
const RECORD: &str = "record --all-cpus --event=cpu-clock --no-buildid --quiet";
const REPORT: &str =
    "report --comms=postgres --sort=comm,dso,symbol --percentage=relative --stdio --quiet";

/// Each part of the profile, and the text that identifies its lines in the output of `perf report`.
const PARTS: [(&str, &str); 3] = [
    ("profile: the extension's own code", " idempotency.so "),
    ("profile: the server's B-tree code", " _bt_"),
    ("profile: the kernel", " [k] "),
];

pub fn run(bench: &Bench, report: &mut Report) -> Result<()> {
    let load = bench.load(DATABASE);
    for contender in [DEBIT, DEBIT_SPI, RUN_ONCE] {
        take(bench, report, contender.name, load, contender)?;
    }
    let load = Load {
        synchronous: true,
        ..load
    };
    take(bench, report, "debit_once, sync commit", load, DEBIT)
}

/// Whether `perf` can sample the server. If not, the report says that profiles are skipped.
pub fn is_available(report: &mut Report) -> bool {
    let works = perf(RECORD, &["--output=-", "true"]).is_ok();
    if !works {
        report.skip("profiles: perf is not installed, or may not sample all processes");
    }
    works
}

/// Profiles a load, if `perf` is available.
pub fn take(
    bench: &Bench,
    report: &mut Report,
    name: &str,
    load: Load<'_>,
    contender: Contender,
) -> Result<()> {
    if !is_available(report) {
        return Ok(());
    }
    let load = Load {
        length: Length::Seconds(SECONDS),
        ..load
    };
    during(bench, report, name, || {
        load.run(&bench.server, contender).map(drop)
    })
}

/// Runs `work`, samples its first seconds, and adds each part's share of the samples to the report, in percent.
pub fn during(
    bench: &Bench,
    report: &mut Report,
    name: &str,
    work: impl FnOnce() -> Result<()> + Send,
) -> Result<()> {
    let file = bench.out.join("perf.data").display().to_string();
    std::thread::scope(|scope| {
        let clients = scope.spawn(work);
        perf(RECORD, &["--output", &file, "sleep", &SECONDS.to_string()])?;
        clients.join().ok().context("the clients ended early")?
    })?;
    let lines = perf(REPORT, &["--input", &file])?;
    fs::remove_file(&file)?;
    for (part, mark) in PARTS {
        let of_part = lines.lines().filter(|line| line.contains(mark));
        let shares = of_part.filter_map(|line| line.split_once('%')?.0.trim().parse::<f64>().ok());
        report.rate(part, name, "%", vec![shares.sum()]);
    }
    Ok(())
}

fn perf(command: &str, arguments: &[&str]) -> Result<String> {
    let output = Command::new("perf")
        .args(command.split(' '))
        .args(arguments)
        .output()?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "perf: {}", errors.trim());
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
