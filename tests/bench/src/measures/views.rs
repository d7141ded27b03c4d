//! The time to query the monitoring views with three million records, of which 1% have expired.

use std::time::Instant;

use anyhow::{ensure, Result};

use crate::load::{contender, Contender};
use crate::report::{Reach, Report};
use crate::server::OWNER;
use crate::{database, rounds, Bench};

const DATABASE: &str = "views";

const VIEWS: [Contender; 2] = [
    contender("idempotency_metrics", "TABLE idempotency_metrics"),
    contender("idempotency_attention", "TABLE idempotency_attention"),
];
/// Counts the expired records as a hand-written monitor would, by reading the whole table.
const SCAN: Contender = contender(
    "a full scan",
    "SELECT count(*) FROM idempotency_record WHERE completed_at < (SELECT now() - interval '30 days')",
);

pub fn run(bench: &Bench, report: &mut Report) -> Result<()> {
    let server = &bench.server;
    database::create(server, DATABASE, 1)?;
    server.run(
        DATABASE,
        r#"SELECT define_operation('order:v1', retention => '30 days');
           INSERT INTO idempotency_record (scope, operation, request_key, state, request, response, completed_at)
           SELECT 'shop', 'order:v1', lpad(n::text, 36, '0'), 'completed', '{"amount": 1}', '{"balance": 999}',
                  now() - interval '30.3 days' * (1 - n / 3e6::float8)
             FROM generate_series(1, 3000000) AS n;
           SELECT count(begin_attempt('shop', 'order:v1', n::text, '1', lease => '1 ms'))
             FROM generate_series(1, 100) AS n"#,
    )?;
    server.run(DATABASE, "ANALYZE")?;
    let mut session = server.session(DATABASE, OWNER)?;
    // The scan's duration would otherwise depend on the number of processors.
    session.batch_execute("SET max_parallel_workers_per_gather = 0")?;
    // The first scan also sets hint bits.
    session.batch_execute(SCAN.script)?;
    let times = rounds::alternate(&[VIEWS[0], SCAN, VIEWS[1]], bench.rounds, |query, _| {
        let started = Instant::now();
        let rows = session.query(query.script, &[])?;
        ensure!(!rows.is_empty(), "{} is empty", query.name);
        Ok(started.elapsed().as_secs_f64() * 1e3)
    })?;
    let group = "time to query 3,000,000 records";
    times.tell(report, group, "ms");
    for view in VIEWS {
        times.compare_with_target(report, group, view, SCAN, Reach::AtMost(0.5));
    }
    database::drop(server, DATABASE)
}
