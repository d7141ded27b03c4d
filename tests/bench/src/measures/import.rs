//! How the duration of `import_all_requests` grows with the number of rows.

use std::time::Instant;

use anyhow::{Result, ensure};

use crate::report::{Reach, Report, number};
use crate::server::Server;
use crate::{Bench, database};

const DATABASE: &str = "import";

pub fn run(bench: &Bench, report: &mut Report) -> Result<()> {
    let server = &bench.server;
    let sizes = [bench.rows / 10, bench.rows];
    database::create(server, DATABASE, 0)?;
    for rows in sizes {
        let source = format!(
            "CREATE TABLE old_keys_{rows} AS
             SELECT (n % 1000)::text AS scope, md5(n::text) AS request_key, jsonb_build_object('item', n) AS request,
                    jsonb_build_object('order', n) AS response, 201 AS http_status, now() AS created_at
               FROM generate_series(1, {rows}) AS n"
        );
        server.run(DATABASE, &source)?;
    }
    let mut ratios = Vec::new();
    for _ in 0..bench.rounds.min(5) {
        let seconds = [import(server, sizes[0])?, import(server, sizes[1])?];
        for (rows, seconds) in sizes.into_iter().zip(seconds) {
            report.sample(
                "import_all_requests",
                &format!("{} rows", number(rows as f64)),
                "s",
                seconds,
            );
        }
        ratios.push(seconds[1] / seconds[0]);
    }
    let [few, many] = sizes.map(|rows| number(rows as f64));
    report.figure(
        format!("time to import {many} rows / {few} rows"),
        Reach::AtMost(12.0),
        ratios,
    );
    database::drop(server, DATABASE)
}

/// Imports the source of that size into an empty table, and returns the duration in seconds.
fn import(server: &Server, rows: u64) -> Result<f64> {
    server.run(DATABASE, "TRUNCATE idempotency_record")?;
    server.settle(DATABASE)?;
    let started = Instant::now();
    server.run(
        DATABASE,
        &format!("CALL import_all_requests('order:v1', 'SELECT * FROM old_keys_{rows}')"),
    )?;
    let seconds = started.elapsed().as_secs_f64();
    let imported = server.number(DATABASE, "SELECT count(*) FROM idempotency_record")?;
    ensure!(
        imported as u64 == rows,
        "imported {imported} of {rows} rows"
    );
    Ok(seconds)
}
