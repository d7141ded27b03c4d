//! Measures the pages read and the WAL per call when the primary key is ten times `shared_buffers`. It counts pages
//! instead of timing them, because the operating system's cache holds these tables.

use std::thread;
use std::time::Duration;

use anyhow::{Result, bail};

use crate::actions::{ATTEMPT, RECONCILED, RESERVATION, WITH_HISTORY};
use crate::load::{Contender, Keys, Length, Load};
use crate::report::{Reach, Report};
use crate::server::{CALLER, Server, WAL_POSITION};
use crate::{Bench, database};

const DATABASE: &str = "cache";
/// Enough calls to replace the contents of `shared_buffers`.
const WARM_UP: u64 = 1_000;
/// Calls per sample. This is far below the number of index pages, so that few calls share a full-page image.
const SAMPLE: u64 = 250;

const PRIMARY_KEY: &str = "SELECT pg_relation_size('idempotency_record_pkey')";
const BUFFERS: &str = "SELECT pg_size_bytes(current_setting('shared_buffers'))";
const PAGES_READ: &str =
    "SELECT sum(heap_blks_read + COALESCE(idx_blks_read, 0))::bigint FROM pg_statio_user_tables";

pub fn run(bench: &Bench, report: &mut Report) -> Result<()> {
    let Some(host) = bench.small.clone() else {
        report.skip("an index larger than shared_buffers: no small server was given");
        return Ok(());
    };
    let server = &Server {
        host,
        ..bench.server.clone()
    };
    database::roles(server)?;
    database::create(server, DATABASE, 0)?;
    database::add_contracts(server, DATABASE)?;
    let records = fill(server, bench.accounts)?;
    report_sizes(server, report, records)?;

    // The SQL edition has the same tables and indexes as the extension.
    for (action, variants) in [(RESERVATION, &[][..]), (ATTEMPT, &[WITH_HISTORY])] {
        let calls = [&[action.extension], variants].concat();
        let groups = [
            ("pages read per call", "pages"),
            ("WAL per call after a checkpoint", "bytes"),
        ]
        .map(|(what, unit)| (format!("large index, {what}, {}", action.name), unit));
        let measure = |report: &mut Report, contender: Contender| -> Result<[Vec<f64>; 2]> {
            let samples = samples(bench, server, contender)?;
            for ((group, unit), samples) in groups.iter().zip(&samples) {
                report.rate(group, contender.name, unit, samples.clone());
            }
            Ok(samples)
        };
        let baseline = measure(report, action.baseline)?;
        for call in calls {
            let samples = measure(report, call)?;
            for (n, (group, _)) in groups.iter().enumerate() {
                let ratios = samples[n].iter().zip(&baseline[n]).map(|(a, b)| a / b);
                let name = format!("{group}: {} / {}", call.name, action.baseline.name);
                report.figure(name, Reach::Told, ratios.collect());
            }
        }
    }
    database::drop(server, DATABASE)
}

/// Gives the extension and the baselines the same keys, and returns their number. A rebuilt index would be denser than
/// one that calls have filled, so random keys are inserted. Small sorted batches split the same pages with fewer reads.
fn fill(server: &Server, scopes: u64) -> Result<u64> {
    let (size, mut records) = (10 * server.number(DATABASE, BUFFERS)?, 0);
    while server.number(DATABASE, PRIMARY_KEY)? < size {
        let batch = (records / 12).max(1_000);
        server.run(
            DATABASE,
            &format!(
                "INSERT INTO idempotency_record (scope, operation, request_key, state, request, response, completed_at)
                 SELECT (1 + trunc(random() * {scopes}))::text COLLATE \"C\", '{RECONCILED}', gen_random_uuid(),
                        'completed', '1', '2', now()
                   FROM generate_series(1, {batch}) ORDER BY 1, 3"
            ),
        )?;
        records += batch;
    }
    database::copy_records(server, DATABASE, &["by_hand.record", "by_hand.attempt"])?;
    server.run(
        DATABASE,
        &format!(
            "INSERT INTO idempotency_attempt_history (scope, operation, request_key, event, attempt, role, login_role)
             SELECT scope, operation, request_key, unnest('{{begun,completed}}'::text[]), 1, '{CALLER}', '{CALLER}'
               FROM idempotency_record"
        ),
    )?;
    server.settle(DATABASE)?;
    Ok(records)
}

fn report_sizes(server: &Server, report: &mut Report, records: u64) -> Result<()> {
    let ratio =
        server.number(DATABASE, PRIMARY_KEY)? as f64 / server.number(DATABASE, BUFFERS)? as f64;
    report.figure("large index: records", Reach::Told, vec![records as f64]);
    report.figure(
        "large index: primary key / shared_buffers",
        Reach::AtLeast(10.0),
        vec![ratio],
    );
    let size = |table| server.number(DATABASE, &format!("SELECT pg_indexes_size('{table}')"));
    let record = size("idempotency_record")?;
    for (name, bytes) in [
        ("hand-written", size("by_hand.attempt")?),
        ("extension", record),
        (
            WITH_HISTORY.name,
            record + size("idempotency_attempt_history")?,
        ),
    ] {
        let name = format!("large index, index size per record: {name}");
        let bytes = bytes as f64 / records as f64;
        report.figure_in("bytes", name, Reach::Told, vec![bytes]);
    }
    Ok(())
}

/// Returns each round's pages read per call, and each round's bytes of WAL per call.
fn samples(bench: &Bench, server: &Server, contender: Contender) -> Result<[Vec<f64>; 2]> {
    let run = |calls| {
        let load = Load {
            clients: 1,
            length: Length::Transactions(calls),
            keys: Keys::Uuid,
            ..bench.load(DATABASE).synchronous()
        };
        load.run(server, contender)?;
        wait_for_statistics(server)
    };
    run(WARM_UP)?;
    let (mut pages, mut wal) = (Vec::new(), Vec::new());
    for _ in 0..bench.rounds {
        server.run(DATABASE, "CHECKPOINT")?;
        let read = server.number(DATABASE, PAGES_READ)?;
        let start = server.number(DATABASE, WAL_POSITION)?;
        run(SAMPLE)?;
        wal.push((server.number(DATABASE, WAL_POSITION)? - start) as f64 / SAMPLE as f64);
        pages.push((server.number(DATABASE, PAGES_READ)? - read) as f64 / SAMPLE as f64);
    }
    Ok([pages, wal])
}

/// A backend reports its last statistics as it exits, which can be after pgbench has.
fn wait_for_statistics(server: &Server) -> Result<()> {
    let callers = format!("SELECT count(*) FROM pg_stat_activity WHERE usename = '{CALLER}'");
    for _ in 0..1_000 {
        if server.number("postgres", &callers)? == 0 {
            return Ok(());
        }
        thread::sleep(Duration::from_millis(10));
    }
    bail!("pgbench's session has not ended")
}
