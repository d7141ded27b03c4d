//! Reservations, attempts and large bodies, compared with hand-written SQL that makes the same writes, and with a
//! minimal table.

use anyhow::Result;

use crate::load::{contender, Contender, Load, LARGE_BODY};
use crate::report::{Reach, Report};
use crate::server::OWNER;
use crate::{database, rounds, Bench};

/// The report's group for `reserve_request` and `complete_request`.
pub const RESERVATIONS: &str = "reserve and complete, fsync off";
/// The report's group for `begin_attempt` and `complete_attempt`.
pub const ATTEMPTS: &str = "begin and complete an attempt, fsync off";
/// The name of the extension's contender in each group.
pub const EXTENSION: &str = "the extension";

const BY_HAND: &str = "hand-written SQL";
const MINIMAL: &str = "a minimal table";
const DATABASE: &str = "calls";

pub fn reserve(bench: &Bench, report: &mut Report) -> Result<()> {
    without_fsync(bench, || {
        let baselines = [
            (contender(BY_HAND, "reserve_by_hand"), Reach::AtLeast(1.1)),
            (contender(MINIMAL, "reserve_minimal"), Reach::Told),
        ];
        compare(bench, report, RESERVATIONS, "reserve", &baselines)
    })
}

pub fn large(bench: &Bench, report: &mut Report) -> Result<()> {
    without_fsync(bench, || {
        let mut baselines = vec![(
            contender(BY_HAND, "reserve_large_by_hand"),
            Reach::AtLeast(1.4),
        )];
        let lz4_tables = "SELECT count(to_regclass('handwritten.record_lz4'))";
        if bench.server.number(DATABASE, lz4_tables)? > 0 {
            baselines.push((
                contender("hand-written SQL with lz4", "reserve_large_lz4"),
                Reach::Told,
            ));
        } else {
            report.skip("hand-written SQL with lz4: this server was built without lz4");
        }
        let group = "reserve and complete, 8 kB bodies, fsync off";
        compare(bench, report, group, "reserve_large", &baselines)
    })
}

pub fn attempts(bench: &Bench, report: &mut Report) -> Result<()> {
    let baseline = contender(BY_HAND, "attempt_by_hand");
    let minimal = (contender(MINIMAL, "attempt_minimal"), Reach::Told);
    without_fsync(bench, || {
        let baselines = [(baseline, Reach::AtLeast(1.0)), minimal];
        compare(bench, report, ATTEMPTS, "attempt", &baselines)
    })?;
    in_new_database(bench, || {
        let group = "begin and complete an attempt, fsync on";
        let baselines = [(baseline, Reach::Told), minimal];
        compare(bench, report, group, "attempt", &baselines)
    })
}

pub fn ignored(bench: &Bench, report: &mut Report) -> Result<()> {
    without_fsync(bench, || {
        let mut session = bench.server.session(DATABASE, OWNER)?;
        session.execute(
            "CALL handwritten.store_traced($1::text::jsonb)",
            &[&LARGE_BODY],
        )?;
        let baseline = (
            contender(BY_HAND, "replay_large_by_hand"),
            Reach::AtLeast(1.0),
        );
        compare(
            bench,
            report,
            "replay of 8 kB with an ignored path",
            "replay_large",
            &[baseline],
        )
    })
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
        .and_then(|()| work());
    database::drop(server, DATABASE)?;
    result
}

/// Reports the rate of `script`, and its ratio to the rate of each baseline.
fn compare(
    bench: &Bench,
    report: &mut Report,
    group: &'static str,
    script: &'static str,
    baselines: &[(Contender, Reach)],
) -> Result<()> {
    bench.server.settle(DATABASE)?;
    let extension = contender(EXTENSION, script);
    let mut contenders: Vec<_> = baselines.iter().map(|(baseline, _)| *baseline).collect();
    contenders.push(extension);
    let load = Load {
        synchronous: true,
        ..bench.load(DATABASE)
    };
    let rounds = rounds::rates(&bench.server, load, &contenders, bench.rounds)?;
    rounds.tell(report, group, "/s");
    for (baseline, target) in baselines {
        let name = format!("{group} / {}", baseline.name);
        report.figure(name, *target, rounds.ratios(extension, *baseline));
    }
    Ok(())
}
