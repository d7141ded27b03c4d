//! Measures the WAL of requests, purging and vacuum. Most of it is full-page images of the primary key, so it depends
//! on the order of the keys and on the time since the last checkpoint.

use anyhow::{Result, ensure};
use postgres::Client;

use crate::report::{Reach, Report};
use crate::server::{OWNER, WAL_POSITION, number};
use crate::{Bench, database};

const DATABASE: &str = "wal";
/// Requests per sample. This is far below the number of index pages, so that few requests share a page.
const SAMPLE: u64 = 100;
/// Each kind of key: its name, its function in `wal.sql`, and the number of scopes.
const KEYS: [(&str, &str, u32); 4] = [
    ("random UUID, 1 scope", "random_key", 1),
    ("random UUID, 1,000 scopes", "random_key", 1_000),
    ("UUIDv7, 1 scope", "ascending_key", 1),
    ("UUIDv7, 1,000 scopes", "ascending_key", 1_000),
];

pub fn run(bench: &Bench, report: &mut Report) -> Result<()> {
    let server = &bench.server;
    for (name, key, scopes) in KEYS {
        database::create(server, DATABASE, 1)?;
        server.run(DATABASE, include_str!("../../sql/wal.sql"))?;
        let mut table = Table {
            session: server.session(DATABASE, OWNER)?,
            key,
            scope: format!("trunc(random() * {scopes})::text"),
        };
        let mut tell = |what: &str, samples| {
            report.figure_in("bytes", format!("{name}: {what}"), Reach::Told, samples);
        };
        table.add(bench.rows, "30 days")?;
        server.settle(DATABASE)?;
        let index = "SELECT pg_relation_size('idempotency_record_pkey')";
        let index = number(&mut table.session, index)? as f64 / bench.rows as f64;
        tell("primary key per record", vec![index]);

        for percent in [2, 20] {
            let (purge, vacuum) = table.replace(bench.rows * percent / 100)?;
            tell(&format!("purge WAL per record, {percent}%"), vec![purge]);
            tell(&format!("vacuum WAL per record, {percent}%"), vec![vacuum]);
        }
        for method in table.compression_methods()? {
            let samples = (0..bench.rounds).map(|_| table.after_checkpoint(&method, SAMPLE));
            let what = format!("request WAL after a checkpoint, compression {method}");
            tell(&what, samples.collect::<Result<_>>()?);
        }
        let interval = table.after_checkpoint("off", bench.rows / 100)?;
        tell("request WAL, checkpoint per 1% of records", vec![interval]);
        // Changes practically every index page that a request can reach.
        table.add(bench.rows / 10, "0")?;
        let samples = (0..bench.rounds).map(|_| table.request(SAMPLE));
        let samples = samples.collect::<Result<_>>()?;
        tell("request WAL, page already changed", samples);
        database::drop(server, DATABASE)?;
    }
    Ok(())
}

/// `idempotency_record` with one kind of key. The measurements are in bytes of WAL per request or record.
struct Table {
    session: Client,
    key: &'static str,
    /// An SQL expression for a random scope.
    scope: String,
}

impl Table {
    /// Inserts completed records, oldest first, spread over the interval `period` that ends now.
    fn add(&mut self, records: u64, period: &str) -> Result<()> {
        let Self { key, scope, .. } = self;
        Ok(self.session.batch_execute(&format!(
            "INSERT INTO idempotency_record
                    (scope, operation, request_key, state, request, response, http_status, created_at, completed_at)
             SELECT {scope}, 'order:v1', {key}(at), 'completed', body(), body(), 200, at, at
               FROM generate_series({records}, 1, -1) AS n,
                    LATERAL (SELECT clock_timestamp() - interval '{period}' * n / {records}) AS moment (at)"
        ))?)
    }

    /// Replaces the oldest records with new ones, and measures the purge and the vacuum. Each follows a checkpoint,
    /// as in a table whose vacuums are hours or days apart.
    fn replace(&mut self, records: u64) -> Result<(f64, f64)> {
        const COUNT: &str = "SELECT count(*) FROM idempotency_record";
        let before = number(&mut self.session, COUNT)?;
        self.add(records, "0")?;
        self.session.batch_execute("CHECKPOINT")?;
        let purge = self.wal(&format!("CALL purge_idempotency(max_rows => {records})"), 1)?;
        self.session.batch_execute("CHECKPOINT")?;
        // With AUTO, vacuum can skip the indexes near 2%, and leave their cost to the next vacuum.
        let vacuum = self.wal("VACUUM (INDEX_CLEANUP ON) idempotency_record", 1)?;
        let after = number(&mut self.session, COUNT)?;
        ensure!(
            after == before,
            "the purge left {after} of {before} records"
        );
        Ok((purge / records as f64, vacuum / records as f64))
    }

    /// The values of `wal_compression` to compare, of those that this server was built with.
    fn compression_methods(&mut self) -> Result<Vec<String>> {
        let query = "SELECT method FROM pg_settings, unnest('{off,lz4,zstd}'::text[]) AS method
                      WHERE name = 'wal_compression' AND method = ANY (enumvals)";
        let rows = self.session.query(query, &[])?;
        Ok(rows.iter().map(|row| row.get(0)).collect())
    }

    fn after_checkpoint(&mut self, compression: &str, requests: u64) -> Result<f64> {
        let start = format!("SET wal_compression = {compression}; CHECKPOINT");
        self.session.batch_execute(&start)?;
        self.request(requests)
    }

    /// Runs each request in its own transaction, with an effect that writes nothing.
    fn request(&mut self, requests: u64) -> Result<f64> {
        let Self { key, scope, .. } = self;
        let call = format!(
            "SELECT FROM run_sql_once({scope}, 'order:v1', {key}(now()), body(), 'SELECT body()')"
        );
        Ok(self.wal(&call, requests)? / requests as f64)
    }

    /// Returns the total WAL of running a statement that many times.
    fn wal(&mut self, statement: &str, times: u64) -> Result<f64> {
        let start = number(&mut self.session, WAL_POSITION)?;
        for _ in 0..times {
            self.session.batch_execute(statement)?;
        }
        Ok((number(&mut self.session, WAL_POSITION)? - start) as f64)
    }
}
