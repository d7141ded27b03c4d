//! Measures how much a month of occasional slow requests adds to the time of a purge.

use anyhow::Result;

use crate::database;
use crate::measures::purge::purge;
use crate::report::{Reach, Report};
use crate::Bench;

const DATABASE: &str = "purge_late";

/// The name, operation and table of a kind of record, and the values that precede its time and key.
type Kind = [&'static str; 4];
const REQUESTS: Kind = [
    "requests",
    "http:v1",
    "idempotency_record (scope, operation, state, request, response, completed_at, request_key)",
    "'s', 'http:v1', 'completed', '1', '2'",
];
/// The cheapest records to purge.
const MESSAGES: Kind = [
    "messages",
    "accept:v1",
    "accepted_message (subscriber, accepted_at, message_id)",
    "'s'",
];

pub fn run(bench: &Bench, report: &mut Report) -> Result<()> {
    database::create(&bench.server, DATABASE, 1)?;
    for (kind @ [name, operation, ..], fate, tombstones) in [
        (REQUESTS, "deleted", "null"),
        (MESSAGES, "deleted", "null"),
        (MESSAGES, "made tombstones", "\"30 days\""),
    ] {
        bench.server.run(
            DATABASE,
            &format!(
                r#"SELECT configure_operation('{operation}',
                              '{{"retention": "7 days", "tombstone_retention": {tombstones}}}')"#
            ),
        )?;
        let mut ratios = Vec::new();
        for round in 0..bench.rounds.min(5) {
            let mut times = [0.0; 2];
            for has_late in [round % 2, 1 - round % 2] {
                times[has_late] = seconds(bench, kind, 30 * has_late)?;
            }
            ratios.push(times[1] / times[0]);
        }
        report.figure(
            format!("time until expired {name} are {fate}, with late transactions / without"),
            Reach::AtMost(1.3),
            ratios,
        );
    }
    database::drop(&bench.server, DATABASE)
}

/// Purges a day's records after `days` with a slow request every 15 minutes. Each record has its own transaction ID.
fn seconds(bench: &Bench, [.., table, values]: Kind, days: usize) -> Result<f64> {
    let (server, records) = (&bench.server, bench.rows / 4);
    for command in [
        "TRUNCATE idempotency_record, accepted_message, idempotency_late_transaction",
        &format!(
            "DO $$ BEGIN FOR n IN 1..{records} LOOP
                 SET LOCAL synchronous_commit = off;
                 INSERT INTO {table}
                 VALUES ({values}, now() - interval '194 hours' + interval '24 hours' * n / {records}, n);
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
