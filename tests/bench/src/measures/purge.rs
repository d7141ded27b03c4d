//! Measures the purge rate on an idle server against a plain DELETE, and the effect of a purge on the latency of
//! concurrent writers.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, bail};

use crate::actions::DEBIT;
use crate::load::{Contender, Length, Load, contender};
use crate::report::{Reach, Report, median, number};
use crate::server::Server;
use crate::{Bench, database, rounds};

const DATABASE: &str = "purge";
/// One writer keeps a core busy. Eight leave a small server no idle core for the purge.
const WRITERS: [(u64, &str); 2] = [(1, "1 writer, async commit"), (8, "8 writers, sync commit")];
/// The number of unexpired records, which a purge reads but keeps.
const FRESH: u64 = 100_000;
/// The `created_at` of an expired record.
const PAST_RETENTION: &str = "now() - interval '31 days'";

const PURGE: Contender = contender("purge_idempotency", "CALL purge_idempotency()");
/// One transaction, which neither limits its locks nor checks when each record was committed.
const DELETE: Contender = contender(
    "plain DELETE",
    "DELETE FROM request_result WHERE created_at < (SELECT now() - interval '30 days')",
);

pub fn run(bench: &Bench, report: &mut Report) -> Result<()> {
    let server = &bench.server;
    // With --long, this defaults to one million.
    let expired = if bench.long {
        bench.rows
    } else {
        bench.rows / 2
    };
    let rounds = bench.rounds.min(5);
    database::create(server, DATABASE, bench.accounts)?;
    server.run(
        DATABASE,
        "SELECT configure_operation('debit:v1', '{\"retention\": \"30 days\"}')",
    )?;
    fill(bench, FRESH, "now()")?;

    let rates = rounds::alternate(&[PURGE, DELETE], rounds, |contender, _| {
        fill(bench, expired, PAST_RETENTION)?;
        let (from, to) = if contender.name == PURGE.name {
            purge(server, DATABASE, expired)?
        } else {
            timed(server, DATABASE, DELETE.script)?
        };
        Ok(expired as f64 / (to - from))
    })?;

    let records = number(expired as f64);
    let group = format!("records deleted per second, {records} expired");
    rates.tell(report, &group, "/s");
    rates.compare_with_target(report, &group, PURGE, DELETE, Reach::AtLeast(0.08));

    // Long enough to outlast the purge, which works only a ninth of the time while other sessions are active.
    let seconds = (9.0 * expired as f64 / median(rates.of(PURGE))) as u64 + 2;
    for (clients, writers) in WRITERS {
        let load = Load {
            clients,
            length: Length::Seconds(bench.seconds.max(seconds)),
            synchronous: clients > 1,
            ..bench.load(DATABASE)
        };
        let (mut ratios, mut paces) = (Vec::new(), Vec::new());
        for _ in 0..rounds {
            let round = purge_under_load(bench, load, expired)?;
            ratios.push(round.p99_during / round.p99_before);
            paces.push(round.pace);
            let group = format!("p99 of a new debit, {writers}");
            report.sample(&group, "without a purge", "ms", round.p99_before);
            report.sample(&group, "while records are purged", "ms", round.p99_during);
        }
        let name = format!("p99 while {records} records are purged / without: {writers}");
        report.figure(name, Reach::AtMost(1.2), ratios);
        // Above 1, a purge that runs continuously keeps up without ending its pauses.
        let name = format!("records purged / records written per second: {writers}");
        report.figure(name, Reach::Told, paces);
    }
    let deadlocks = format!("SELECT deadlocks FROM pg_stat_database WHERE datname = '{DATABASE}'");
    if server.number(DATABASE, &deadlocks)? > 0 {
        bail!("a purge and a writer waited for each other");
    }
    database::drop(server, DATABASE)
}

struct Round {
    p99_before: f64,
    p99_during: f64,
    /// The purge's rate, relative to that of the writers without a purge.
    pace: f64,
}

/// Runs the load without a purge, and then with a purge of `expired` records.
fn purge_under_load(bench: &Bench, load: Load<'_>, expired: u64) -> Result<Round> {
    let server = &bench.server;
    // Without the debits of earlier rounds, each purge reads about the same number of records.
    server.run(DATABASE, "TRUNCATE request_result")?;
    database::add_debits(bench, DATABASE, FRESH, "now()")?;
    fill(bench, expired, PAST_RETENTION)?;
    // The first change to a page after a checkpoint logs the whole page. Without a warm-up, that would slow only the
    // baseline.
    let warm_up = Load {
        length: Length::Seconds(bench.seconds),
        ..load
    };
    let write_rate = warm_up.run(server, DEBIT.extension)?.rate;
    // The baseline runs as long as the load during the purge, because a few disk stalls dominate a short run's p99.
    let before = load.latencies(server, DEBIT.extension)?;
    let (during, purged) = std::thread::scope(|scope| {
        let writers = scope.spawn(|| load.latencies(server, DEBIT.extension));
        // The first calls of new sessions are slow, and would dominate the p99 of a short purge.
        std::thread::sleep(Duration::from_millis(500));
        let purged = purge(server, DATABASE, expired);
        (writers.join(), purged)
    });
    let during = during.ok().context("the writers' thread ended early")??;
    let (from, to) = purged?;
    Ok(Round {
        p99_before: before.p99(0.0, f64::INFINITY)?,
        p99_during: during.p99(from, to)?,
        pace: expired as f64 / (to - from) / write_rate,
    })
}

/// Adds records whose `created_at` is the given SQL expression.
fn fill(bench: &Bench, records: u64, created_at: &str) -> Result<()> {
    database::add_debits(bench, DATABASE, records, created_at)?;
    // Resets the purge summaries, which do not account for rows that plain SQL has backdated.
    bench
        .server
        .run(DATABASE, "SELECT reset_purge_summaries()")?;
    bench.server.settle(DATABASE)
}

/// Purges all expired records, and returns the start and end times in seconds since the Unix epoch.
pub fn purge(server: &Server, database: &str, expired: u64) -> Result<(f64, f64)> {
    let (from, to) = timed(server, database, PURGE.script)?;
    let purged = server.number(
        database,
        "SELECT sum(records_purged)::bigint FROM idempotency_purge_progress",
    )?;
    if purged != expired as i64 {
        bail!("{purged} records were purged, and not {expired}");
    }
    Ok((from, to))
}

fn timed(server: &Server, database: &str, statement: &str) -> Result<(f64, f64)> {
    let from = now()?;
    server.run(database, statement)?;
    Ok((from, now()?))
}

fn now() -> Result<f64> {
    Ok(SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs_f64())
}
