//! Measures the share of a large table that a purge reads when no records, or the oldest 1%, have expired.

use std::time::Instant;

use anyhow::{Result, ensure};
use postgres::Client;

use crate::report::{Reach, Report, number};
use crate::server::OWNER;
use crate::{Bench, database};

const DATABASE: &str = "purge_scale";

/// How the table is filled. Before generation N is inserted, the one-day records of generation N - 2 are deleted and
/// vacuumed, so that their space is reused.
struct Layout {
    name: &'static str,
    generations: u64,
    /// Rows per generation, in eighths of the final row count.
    eighths: u64,
    /// Whether every third record is retained for 90 days.
    mixed: bool,
}

const LAYOUTS: [Layout; 3] = [
    Layout {
        name: "appended",
        generations: 1,
        eighths: 8,
        mixed: false,
    },
    Layout {
        name: "reused space",
        generations: 3,
        eighths: 4,
        mixed: false,
    },
    Layout {
        name: "reused space, retentions of 1 and 90 days",
        generations: 4,
        eighths: 3,
        mixed: true,
    },
];

pub fn run(bench: &Bench, report: &mut Report) -> Result<()> {
    let records = if bench.long { 3_000_000 } else { 300_000 };
    for layout in &LAYOUTS {
        database::create(&bench.server, DATABASE, 1)?;
        let mut session = bench.server.session(DATABASE, OWNER)?;
        fill(&mut session, layout, records)?;

        // Times a full scan, then lets the oldest records expire shortly after the next one.
        expire_in(&mut session, 3600.0)?;
        let started = Instant::now();
        purge(&mut session, 0)?;
        let delay = 2.0 * started.elapsed().as_secs_f64() + 2.0;
        expire_in(&mut session, delay)?;
        purge(&mut session, 0)?;
        let idle = purge(&mut session, 0)?;
        session.execute("SELECT pg_sleep($1)", &[&delay])?;
        let due = purge(&mut session, records / 100)?;

        for (what, limit, share) in [("nothing", 5.0, idle), ("oldest 1%", 10.0, due)] {
            let name = format!(
                "blocks read by a purge, {what} due, {} records, {}",
                number(records as f64),
                layout.name
            );
            report.figure_in("%", name, Reach::AtMost(limit), vec![share]);
        }
        database::drop(&bench.server, DATABASE)?;
    }
    Ok(())
}

/// Fills the table so that the oldest 1% of each operation's records are as old as their retention, and the rest are
/// new.
fn fill(session: &mut Client, layout: &Layout, records: u64) -> Result<()> {
    let Layout {
        generations, mixed, ..
    } = *layout;
    let rows = records * layout.eighths / 8;
    session.batch_execute("CREATE TABLE start AS SELECT now() AS at")?;
    for generation in 0..generations {
        session.batch_execute(&format!(
            "DELETE FROM idempotency_record WHERE scope = ({generation} - 2)::text AND operation = 'days-1:v1'"
        ))?;
        session.batch_execute("VACUUM idempotency_record")?;
        session.batch_execute(&format!(
            "INSERT INTO idempotency_record (scope, operation, request_key, state, request, response, completed_at)
             SELECT {generation}, format('days-%s:v1', days), lpad(n::text, 36, '0'), 'completed',
                    '{{\"amount\": 1}}', '{{\"balance\": 999}}',
                    CASE WHEN {generation} = {generations} - kept AND n <= {rows} * kept / 100
                         THEN at - days * interval '24 hours' ELSE at END
               FROM start, generate_series(1, {rows}) AS n,
                    LATERAL (SELECT CASE WHEN {mixed} AND n % 3 = 0 THEN 90 ELSE 1 END) AS d (days),
                    LATERAL (SELECT LEAST({generations}, 2 * days)) AS k (kept)"
        ))?;
    }
    Ok(session.batch_execute("VACUUM (ANALYZE) idempotency_record")?)
}

/// Sets the retentions so that the oldest records expire in that many seconds.
fn expire_in(session: &mut Client, seconds: f64) -> Result<()> {
    Ok(session.batch_execute(&format!(
        "SELECT configure_operation(format('days-%s:v1', days),
                    jsonb_build_object('retention', now() - at + make_interval(days => days, secs => {seconds})))
           FROM start, unnest(ARRAY[1, 90]) AS days"
    ))?)
}

/// Purges, and returns the percentage of the table's blocks that were read.
fn purge(session: &mut Client, expected: u64) -> Result<f64> {
    session.batch_execute("CALL purge_idempotency()")?;
    let row = session.query_one(
        "SELECT records_purged, 100 * blocks_read::float8 / (blocks_read + blocks_skipped)
           FROM idempotency_purge_progress WHERE table_name = 'idempotency_record'",
        &[],
    )?;
    let purged: i64 = row.get(0);
    ensure!(
        purged as u64 == expected,
        "{purged} records were purged instead of {expected}"
    );
    Ok(row.get(1))
}
