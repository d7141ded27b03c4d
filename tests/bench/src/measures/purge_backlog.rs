//! Checks that short purges catch up with a consumer that keeps one core busy. As in the manual's crontab, the purge
//! may run nine tenths of the time.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};

use crate::report::{Reach, Report, range};
use crate::server::{CALLER, OWNER, Server};
use crate::{Bench, database};

const DATABASE: &str = "purge_backlog";
const PURGE: &str = "CALL purge_idempotency(time_limit => '10 seconds')";
const INTERVAL: Duration = Duration::from_secs(11);
const PURGES: u32 = 22;
const BATCH_SIZE: u64 = 1000;

pub fn run(bench: &Bench, report: &mut Report) -> Result<()> {
    let server = &bench.server;
    database::create(server, DATABASE, 1)?;
    server.run(
        DATABASE,
        "SELECT configure_operation('accept:v1', '{\"retention\": \"1 second\"}')",
    )?;
    // The benchmark server rarely runs autovacuum, and a purge would have to read all the emptied blocks.
    let (written, left) = server.with_setting("autovacuum_naptime", "1min", || {
        let start = Instant::now();
        thread::scope(|scope| {
            let consumer = scope.spawn(move || consume(server, start));
            let left = purge(server, start)?;
            let written = consumer.join().ok().context("the consumer panicked")??;
            Ok((written, left))
        })
    })?;

    let rate = written as f64 / (INTERVAL * PURGES).as_secs_f64();
    let name = "messages that the consumer accepts";
    report.figure_in("/s", name, Reach::Told, vec![rate]);
    let backlog: Vec<_> = left.iter().map(|records| records / rate).collect();
    println!("  seconds of writes left after each purge: {backlog:.0?}");
    // The purge pauses for its first minute, so the backlog may grow until then. It must have shrunk again later.
    let later = range(&backlog[PURGES as usize / 2..]).0;
    let name = "seconds of writes left after a purge";
    report.figure(name, Reach::Told, backlog);
    let name = format!("{name}, minimum in minutes 2-4");
    report.figure(name, Reach::AtMost(INTERVAL.as_secs_f64()), vec![later]);
    database::drop(server, DATABASE)
}

/// Accepts batches of messages without a break, and returns the number of messages.
fn consume(server: &Server, start: Instant) -> Result<u64> {
    let mut session = server.session(DATABASE, CALLER)?;
    session.batch_execute("SET synchronous_commit = off")?;
    let accept = session.prepare("SELECT count(*) FROM accept_messages('bench', $1)")?;
    let mut written = 0;
    while start.elapsed() < INTERVAL * PURGES {
        let ids: Vec<_> = (written..written + BATCH_SIZE)
            .map(|n| format!("{n:036}"))
            .collect();
        session.execute(&accept, &[&ids])?;
        written += BATCH_SIZE;
    }
    Ok(written)
}

/// Purges once per interval, and returns the number of records left after each purge.
fn purge(server: &Server, start: Instant) -> Result<Vec<f64>> {
    let mut session = server.session(DATABASE, OWNER)?;
    (0..PURGES)
        .map(|n| {
            thread::sleep((INTERVAL * n).saturating_sub(start.elapsed()));
            session.batch_execute(PURGE)?;
            Ok(server.number(DATABASE, "SELECT count(*) FROM accepted_message")? as f64)
        })
        .collect()
}
