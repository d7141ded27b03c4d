//! Reservations, attempts and large bodies in both editions, compared with hand-written SQL on a minimal table.

use anyhow::Result;

use crate::load::{contender, Contender, Load};
use crate::report::Report;
use crate::server::LZ4_EDITION_CALLER;
use crate::{database, rounds, Bench};

/// The report's group for `reserve_request` and `complete_request`.
pub const RESERVATIONS: &str = "reservations, fsync off";
/// The report's groups for `begin_attempt` and `complete_attempt`.
pub const ATTEMPTS: &str = "attempts, fsync off";
pub const DURABLE_ATTEMPTS: &str = "attempts, fsync on";
/// The names of the editions' contenders in each group.
pub const EXTENSION: &str = "extension";
pub const EDITION: &str = "SQL edition";

const DATABASE: &str = "calls";

pub fn reserve(bench: &Bench, report: &mut Report) -> Result<()> {
    without_fsync(bench, || {
        compare(
            bench,
            report,
            RESERVATIONS,
            &editions("reserve"),
            "reserve_minimal",
        )
    })
}

pub fn large(bench: &Bench, report: &mut Report) -> Result<()> {
    let mut calls = editions("reserve_large");
    let has_lz4 = "SELECT count(*) FROM pg_settings WHERE name = 'default_toast_compression' AND 'lz4' = ANY (enumvals)";
    if bench.server.number("postgres", has_lz4)? > 0 {
        calls.push(Contender {
            user: LZ4_EDITION_CALLER,
            ..contender("SQL edition with lz4", "reserve_large")
        });
    } else {
        report.skip("SQL edition with lz4: this server was built without lz4");
    }
    without_fsync(bench, || {
        let group = "reservations of 8 kB, fsync off";
        compare(bench, report, group, &calls, "reserve_large_minimal")
    })
}

pub fn attempts(bench: &Bench, report: &mut Report) -> Result<()> {
    let mut measure = |group| {
        compare(
            bench,
            report,
            group,
            &editions("attempt"),
            "attempt_minimal",
        )
    };
    without_fsync(bench, || measure(ATTEMPTS))?;
    in_new_database(bench, || measure(DURABLE_ATTEMPTS))
}

fn editions(script: &'static str) -> Vec<Contender> {
    let extension = contender(EXTENSION, script);
    vec![extension, extension.in_edition(EDITION)]
}

/// Attempts ignore `synchronous_commit = off`, so only `fsync` takes the disk out of both sides of a comparison.
fn without_fsync(bench: &Bench, work: impl FnOnce() -> Result<()>) -> Result<()> {
    bench
        .server
        .with_setting("fsync", "off", || in_new_database(bench, work))
}

fn in_new_database(bench: &Bench, work: impl FnOnce() -> Result<()>) -> Result<()> {
    let server = &bench.server;
    server.run(
        "postgres",
        &format!("CREATE DATABASE {DATABASE} TEMPLATE template0"),
    )?;
    let result = server
        .run(DATABASE, include_str!("../../sql/calls.sql"))
        .and_then(|()| database::add_edition(server, DATABASE))
        .and_then(|()| work());
    database::drop(server, DATABASE)?;
    result
}

/// Reports the ratio of each call's rate to that of the script `baseline`.
fn compare(
    bench: &Bench,
    report: &mut Report,
    group: &'static str,
    calls: &[Contender],
    baseline: &'static str,
) -> Result<()> {
    bench.server.settle(DATABASE)?;
    let baseline = contender("minimal table", baseline);
    let contenders = [&[baseline], calls].concat();
    let load = Load {
        synchronous: true,
        ..bench.load(DATABASE)
    };
    let rounds = rounds::rates(&bench.server, load, &contenders, bench.rounds)?;
    rounds.tell(report, group, "/s");
    for call in calls {
        rounds.compare(report, group, *call, baseline);
    }
    Ok(())
}
