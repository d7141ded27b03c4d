//! Measures how much a month of occasional slow requests adds to the time of a purge.

use anyhow::Result;

use crate::database;
use crate::measures::purge::purge;
use crate::report::{Reach, Report};
use crate::Bench;

const DATABASE: &str = "purge_late";

pub fn run(bench: &Bench, report: &mut Report) -> Result<()> {
    database::create(&bench.server, DATABASE, 1)?;
    for (fate, tombstones) in [("deleted", "null"), ("made tombstones", "\"30 days\"")] {
        bench.server.run(
            DATABASE,
            &format!(
                r#"SELECT configure_operation('accept:v1',
                              '{{"retention": "7 days", "tombstone_retention": {tombstones}}}')"#
            ),
        )?;
        let mut ratios = Vec::new();
        for round in 0..bench.rounds {
            let mut times = [0.0; 2];
            for has_late in [round % 2, 1 - round % 2] {
                times[has_late] = seconds(bench, 30 * has_late)?;
            }
            ratios.push(times[1] / times[0]);
        }
        report.figure(
            format!("time until expired records are {fate}, with late transactions / without"),
            Reach::AtMost(1.3),
            ratios,
        );
    }
    database::drop(&bench.server, DATABASE)
}

/// Purges a day's messages, which are the cheapest records to purge, after `days` with a slow request every 15 minutes.
/// Each record has its own transaction ID.
fn seconds(bench: &Bench, days: usize) -> Result<f64> {
    let (server, records) = (&bench.server, bench.rows / 4);
    for command in [
        "TRUNCATE accepted_message, idempotency_late_transaction",
        &format!(
            "DO $$ BEGIN FOR n IN 1..{records} LOOP
                 SET LOCAL synchronous_commit = off;
                 INSERT INTO accepted_message (subscriber, message_id, accepted_at)
                 VALUES ('s', n, now() - interval '194 hours' + interval '24 hours' * n / {records});
                 COMMIT;
             END LOOP; END $$"
        ),
        &format!(
            "INSERT INTO idempotency_late_transaction (transaction_id, started_at, seen_at)
             SELECT (4e9 - 50 * n)::text::xid, at - interval '2 s', at
               FROM generate_series(1, {days} * 96) AS n, LATERAL (SELECT now() - n * interval '15 min') AS t (at)"
        ),
        "SELECT idempotency_compact_late_transactions(), reset_purge_summaries()",
    ] {
        server.run(DATABASE, command)?;
    }
    server.settle(DATABASE)?;
    let (from, to) = purge(server, DATABASE, records)?;
    Ok(to - from)
}
