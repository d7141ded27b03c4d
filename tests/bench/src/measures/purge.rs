//! Measures the purge rate on an idle server against a plain DELETE, and the effect of a purge on the latency of
//! concurrent writers.

use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, bail};

use crate::actions::DEBIT;
use crate::load::{Contender, Length, Load, contender};
use crate::report::{Reach, Report, median, number};
use crate::server::Server;
use crate::{Bench, database, rounds};

const DATABASE: &str = "purge";
const WRITERS: u64 = 8;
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
        bench.rows / 4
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

    let rate = median(rates.of(PURGE));
    let (mut ratios, mut idle, mut busy) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..rounds {
        fill(bench, expired, PAST_RETENTION)?;
        let load = Load {
            clients: WRITERS,
            // Long enough to outlast the purge, which works only a ninth of the time while other sessions are active.
            length: Length::Seconds(bench.seconds.max((12.0 * expired as f64 / rate) as u64 + 1)),
            ..bench.load(DATABASE).synchronous()
        };
        // The first change to a page after a checkpoint logs the whole page. Without a warm-up, that would slow only
        // the baseline.
        let warm_up = Load {
            length: Length::Seconds(bench.seconds),
            ..load
        };
        warm_up.run(server, DEBIT.extension)?;
        // The baseline runs as long as the load during the purge, because a few disk stalls dominate a short run's p99.
        let before = load
            .latencies(server, DEBIT.extension)?
            .p99(0.0, f64::INFINITY)?;
        let (latencies, purged) = std::thread::scope(|scope| {
            let writers = scope.spawn(|| load.latencies(server, DEBIT.extension));
            let purged = purge(server, DATABASE, expired);
            (writers.join(), purged)
        });
        let latencies = latencies
            .ok()
            .context("the writers' thread ended early")??;
        let (from, to) = purged?;
        let during = latencies.p99(from, to)?;
        ratios.push(during / before);
        idle.push(before);
        busy.push(during);
    }
    let deadlocks = format!("SELECT deadlocks FROM pg_stat_database WHERE datname = '{DATABASE}'");
    if server.number(DATABASE, &deadlocks)? > 0 {
        bail!("a purge and a writer waited for each other");
    }

    let records = number(expired as f64);
    let group = format!("records deleted per second, {records} expired");
    rates.tell(report, &group, "/s");
    rates.compare_with_target(report, &group, PURGE, DELETE, Reach::AtLeast(0.08));
    report.figure(
        format!("p99 of {WRITERS} writers while {records} records are purged / without"),
        Reach::AtMost(1.3),
        ratios,
    );
    let group = "p99 of a new debit, 8 writers, sync commit";
    report.rate(group, "without a purge", "ms", idle);
    report.rate(group, "while records are purged", "ms", busy);
    database::drop(server, DATABASE)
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
