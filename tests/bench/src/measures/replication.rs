//! The cost of a replay's durability check, without and with a synchronous standby.
//!
//! The standby is `pg_receivewal --synchronous` on the same machine: it flushes WAL and confirms it like a standby
//! server, but uses no CPU time to apply it.

use std::fs;
use std::process::Command;
use std::time::Duration;

use anyhow::{bail, Context, Result};

use crate::load::{contender, Contender, Load, REPLAY};
use crate::report::{Reach, Report};
use crate::server::{Server, OWNER};
use crate::{rounds, Bench, DATABASE};

const UNCHECKED: Contender = contender("replay, synchronous_commit = off", "replay");
/// The worst case: each record is newer than any that the session knows to be replicated.
const THEN_REPLAY: Contender = contender("new debit and its replay", "debit_then_replay");
const THEN_SELECT: Contender = contender("new debit and a SELECT", "debit_then_select");

pub fn run(bench: &Bench, report: &mut Report) -> Result<()> {
    let server = &bench.server;
    server.settle(DATABASE)?;
    compare(bench, report, "no standby", [REPLAY, UNCHECKED])?;

    let program = server.pgbench.with_file_name("pg_receivewal");
    let folder = bench.out.join(format!("wal-{}", std::process::id()));
    fs::create_dir(&folder).with_context(|| format!("cannot create {}", folder.display()))?;
    let mut standby = Command::new(&program)
        .args(["--synchronous", "--no-loop", "--username", OWNER])
        .args(["--host", &server.host, "--port", &server.port.to_string()])
        .arg("--directory")
        .arg(&folder)
        .spawn()
        .with_context(|| format!("cannot run {}", program.display()))?;
    let result = server.with_setting("synchronous_standby_names", "*", || {
        wait_for_standby(server)?;
        compare(bench, report, "synchronous standby", [REPLAY, UNCHECKED])?;
        compare(
            bench,
            report,
            "synchronous standby",
            [THEN_REPLAY, THEN_SELECT],
        )
    });
    standby.kill()?;
    standby.wait()?;
    fs::remove_dir_all(&folder)?;
    result
}

fn wait_for_standby(server: &Server) -> Result<()> {
    let standbys = "SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'sync'";
    for _ in 0..300 {
        if server.number(DATABASE, standbys)? > 0 {
            return Ok(());
        }
        std::thread::sleep(Duration::from_millis(100));
    }
    bail!("pg_receivewal did not become a synchronous standby within 30 seconds")
}

fn compare(
    bench: &Bench,
    report: &mut Report,
    group: &'static str,
    pair: [Contender; 2],
) -> Result<()> {
    let rounds = rounds::rates_at(&pair, bench.rounds, |contender| {
        let load = Load {
            synchronous: contender.name != UNCHECKED.name,
            ..bench.load(DATABASE)
        };
        (&bench.server, load)
    })?;
    rounds.tell(report, group, "/s");
    let [measured, baseline] = pair;
    let name = format!("{group}: {} / {}", measured.name, baseline.name);
    report.figure(name, Reach::Told, rounds.ratios(measured, baseline));
    Ok(())
}
