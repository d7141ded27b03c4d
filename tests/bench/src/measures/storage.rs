//! Measures the WAL and disk space of a key, starting from empty tables. The WAL includes the effect and the commits,
//! but no full-page images, which `cache.rs` and `wal.rs` measure.

use anyhow::Result;

use crate::actions::{ATTEMPT, DEBIT, EDITION_WITH_HISTORY, RESERVATION, RUN_ONCE, WITH_HISTORY};
use crate::load::{Contender, Keys, Length, Load};
use crate::report::{Reach, Report};
use crate::server::WAL_POSITION;
use crate::{Bench, database};

const DATABASE: &str = "storage";
const KEYS: u64 = 4_000;
const ACCOUNTS: u64 = 20_000;

/// A query's FROM clause for the tables that store keys or their history.
const TABLES: &str = "FROM pg_class WHERE relkind = 'r' AND relname IN
    ('debit', 'record', 'attempt', 'request_result', 'idempotency_record', 'idempotency_attempt_history')";

pub fn run(bench: &Bench, report: &mut Report) -> Result<()> {
    let server = &bench.server;
    // A page that is written after this checkpoint needs no full-page image until the next one.
    server.run("postgres", "CHECKPOINT")?;
    database::create(server, DATABASE, ACCOUNTS)?;
    database::add_contracts(server, DATABASE)?;
    database::add_edition(server, DATABASE)?;
    // Free space in the accounts' pages gives every effect a HOT update, whichever contender has used them before.
    server.run(
        DATABASE,
        &for_each(
            "FROM pg_class WHERE relname = 'account'",
            "UPDATE %s SET balance = balance",
        ),
    )?;
    server.run(DATABASE, "VACUUM")?;
    // A plan for an empty table would scan all of it, however large it grows.
    server.run(
        DATABASE,
        &format!("ALTER DATABASE {DATABASE} SET enable_seqscan = off"),
    )?;
    server.with_setting("autovacuum", "off", || {
        // The WAL position is the server's, so a vacuum of another benchmark's tables would count too.
        server.run(
            "postgres",
            "SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE backend_type = 'autovacuum worker'",
        )?;
        server.with_setting("fsync", "off", || measure(bench, report))
    })?;
    database::drop(server, DATABASE)
}

fn measure(bench: &Bench, report: &mut Report) -> Result<()> {
    let (limited, unlimited) = (Reach::AtMost(1.3), Reach::Told);
    // The reservation and the attempt store the request and the response of a route.
    for (action, route, target, variants) in [
        (DEBIT, "", unlimited, &[][..]),
        (RUN_ONCE, "", unlimited, &[]),
        (RESERVATION, " (route in transaction mode)", unlimited, &[]),
        (
            ATTEMPT,
            " (route in attempt mode)",
            limited,
            &[WITH_HISTORY, EDITION_WITH_HISTORY],
        ),
    ] {
        let groups = ["WAL", "disk"].map(|what| format!("{what} per key, {}{route}", action.name));
        let sample = |report: &mut Report, contender: Contender| -> Result<[f64; 2]> {
            let bytes = bytes_per_key(bench, contender)?;
            for (group, bytes) in groups.iter().zip(bytes) {
                report.sample(group, contender.name, "bytes", bytes);
            }
            Ok(bytes)
        };
        let baseline = sample(report, action.baseline)?;
        let calls = [action.extension, action.edition()].map(|call| (call, target));
        for (call, target) in calls
            .into_iter()
            .chain(variants.iter().map(|call| (*call, unlimited)))
        {
            let bytes = sample(report, call)?;
            for (n, group) in groups.iter().enumerate() {
                let name = format!("{group}: {} / {}", call.name, action.baseline.name);
                report.figure(name, target, vec![bytes[n] / baseline[n]]);
            }
        }
    }
    Ok(())
}

/// Returns a statement that runs `command` for each table of the FROM clause `tables`.
fn for_each(tables: &str, command: &str) -> String {
    format!(
        "DO $$ DECLARE name regclass; BEGIN
             FOR name IN SELECT oid {tables} LOOP EXECUTE format('{command}', name); END LOOP;
         END $$"
    )
}

/// Returns the bytes of WAL and of disk space.
fn bytes_per_key(bench: &Bench, contender: Contender) -> Result<[f64; 2]> {
    let server = &bench.server;
    server.run(DATABASE, &for_each(TABLES, "TRUNCATE %s"))?;
    let size = format!("SELECT sum(pg_total_relation_size(oid))::bigint {TABLES}");
    let load = Load {
        // With concurrent clients, the pruning of dead row versions would vary from run to run.
        clients: 1,
        length: Length::Transactions(KEYS),
        accounts: ACCOUNTS,
        keys: Keys::Uuid,
        ..bench.load(DATABASE).synchronous()
    };
    let empty = server.number(DATABASE, &size)?;
    let start = server.number(DATABASE, WAL_POSITION)?;
    load.run(server, contender)?;
    let wal = server.number(DATABASE, WAL_POSITION)? - start;
    let disk = server.number(DATABASE, &size)? - empty;
    Ok([wal, disk].map(|bytes| bytes as f64 / KEYS as f64))
}
