//! Writes, purging and autovacuum together for 20 minutes: the sizes of tables and indexes must level off.

use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use plotters::prelude::*;
use postgres::types::Type;

use crate::report::{Reach, Report, range};
use crate::server::{CALLER, OWNER, Server};
use crate::{Bench, database};

const DATABASE: &str = "steady";
/// Time between samples, and between purges.
const INTERVAL: Duration = Duration::from_secs(20);
const SAMPLES: u32 = 60;
const WRITERS: u32 = 20;
/// Time between two calls of one writer.
const PACE: Duration = Duration::from_millis(40);

const SETUP: &str = "
    SELECT configure_operation(name, '{\"retention\": \"3 minutes\"}') FROM unnest('{pay:v1,accept:v1}'::text[]) AS name;
    SELECT configure_operation('order:v1', '{\"retention\": \"3 minutes\", \"tombstone_retention\": \"1 minute\"}')";

/// A writer's cycle: a request and an attempt with random keys, and a message with an ascending ID. `$1` is the
/// cycle's unique name, and `$2` the result of the previous call.
const CALLS: [&str; 4] = [
    "SELECT state FROM run_sql_once('shop', 'order:v1', md5($1), to_jsonb(repeat($1, 60)), 'SELECT 1')",
    "SELECT accept_message('mailer', $1, to_jsonb(repeat($1, 20)))::text",
    "SELECT token::text FROM begin_attempt('shop', 'pay:v1', md5($1), to_jsonb(repeat($1, 20)))",
    "SELECT state FROM complete_attempt('shop', 'pay:v1', md5($1), $2::uuid, '1')",
];

/// A quantity with one value per interval.
type Series = (&'static str, Vec<f64>);

pub fn run(bench: &Bench, report: &mut Report) -> Result<()> {
    let server = &bench.server;
    database::create(server, DATABASE, 1)?;
    server.run(DATABASE, SETUP)?;
    // Restores PostgreSQL's default naptime, which the benchmark server may override.
    let series = server.with_setting("autovacuum_naptime", "1min", || observe(server))?;
    draw(&bench.out.join("steady.svg"), &series)?;

    let quarter = SAMPLES as usize / 4;
    let peak = |values: &[f64], n: usize| range(&values[n * quarter..][..quarter]).1;
    for (name, values) in &series {
        report.figure(
            format!("steady state, minutes 10-20: {name}"),
            Reach::Told,
            values[2 * quarter..].to_vec(),
        );
    }
    let sizes = &series[..2];
    for (name, values) in sizes {
        let name = format!("steady state, peak in minutes 15-20 / in minutes 10-15: {name}");
        report.figure(
            name,
            Reach::AtMost(1.05),
            vec![peak(values, 3) / peak(values, 2)],
        );
    }
    let buffers = server.number(
        DATABASE,
        "SELECT pg_size_bytes(current_setting('shared_buffers')) >> 20",
    )?;
    let data: f64 = sizes.iter().map(|(_, values)| peak(values, 3)).sum();
    report.figure(
        "steady state: data / shared_buffers",
        Reach::AtLeast(5.0),
        vec![data / buffers as f64],
    );
    database::drop(server, DATABASE)
}

fn observe(server: &Server) -> Result<[Series; 4]> {
    let start = Instant::now();
    thread::scope(|scope| {
        let writers: Vec<_> = (0..WRITERS)
            .map(|writer| scope.spawn(move || write(server, writer, start)))
            .collect();
        let (tables, indexes) = purge_and_measure(server, start)?.into_iter().unzip();
        let mut latencies = vec![Vec::new(); SAMPLES as usize];
        for writer in writers {
            let intervals = writer.join().ok().context("a writer panicked")??;
            for (all, own) in latencies.iter_mut().zip(intervals) {
                all.extend(own);
            }
        }
        let (mut rates, mut p99) = (Vec::new(), Vec::new());
        for mut interval in latencies {
            ensure!(!interval.is_empty(), "no call finished within {INTERVAL:?}");
            interval.sort_by(f64::total_cmp);
            rates.push(interval.len() as f64 / INTERVAL.as_secs_f64());
            p99.push(interval[interval.len() * 99 / 100]);
        }
        Ok([
            ("tables (MB)", tables),
            ("indexes (MB)", indexes),
            ("calls per second", rates),
            ("p99 (ms)", p99),
        ])
    })
}

/// Calls at a fixed rate. Returns the durations of the calls that finished in each interval, in milliseconds.
fn write(server: &Server, writer: u32, start: Instant) -> Result<Vec<Vec<f64>>> {
    let mut session = server.session(DATABASE, CALLER)?;
    session.batch_execute("SET synchronous_commit = off")?;
    let mut statements = Vec::new();
    for call in CALLS {
        statements.push(session.prepare_typed(call, &[Type::TEXT, Type::TEXT])?);
    }
    let mut latencies = vec![Vec::new(); SAMPLES as usize];
    let mut result = String::new();
    for (n, statement) in (0..).zip(statements.iter().cycle()) {
        thread::sleep((PACE * n).saturating_sub(start.elapsed()));
        let name = format!("{:012}-{writer}", n as usize / CALLS.len());
        let sent = Instant::now();
        result = session.query_one(statement, &[&name, &result])?.get(0);
        match latencies.get_mut((start.elapsed().as_secs() / INTERVAL.as_secs()) as usize) {
            Some(interval) => interval.push(sent.elapsed().as_secs_f64() * 1e3),
            None => break,
        }
    }
    Ok(latencies)
}

/// Purges once per interval. Returns the sizes of the tables and of their indexes at the end of each, in MB.
fn purge_and_measure(server: &Server, start: Instant) -> Result<Vec<(f64, f64)>> {
    let mut session = server.session(DATABASE, OWNER)?;
    (1..=SAMPLES)
        .map(|n| {
            session.batch_execute("CALL purge_idempotency(time_limit => '18 seconds')")?;
            thread::sleep((INTERVAL * n).saturating_sub(start.elapsed()));
            let row = session.query_one(
                "SELECT sum(pg_table_size(oid))::float8 / 2^20, sum(pg_indexes_size(oid))::float8 / 2^20
                   FROM pg_class WHERE relnamespace = 'public'::regnamespace AND relkind = 'r'",
                &[],
            )?;
            Ok((row.get(0), row.get(1)))
        })
        .collect()
}

fn draw(path: &Path, series: &[Series; 4]) -> Result<()> {
    let root = SVGBackend::new(path, (860, 480)).into_drawing_area();
    root.fill(&WHITE)?;
    let minutes = |n: u32| (INTERVAL * n).as_secs_f64() / 60.0;
    for (area, (name, values)) in root.split_evenly((2, 2)).iter().zip(series) {
        let mut chart = ChartBuilder::on(area)
            .caption(name, ("sans-serif", 18))
            .margin(12)
            .x_label_area_size(36)
            .y_label_area_size(48)
            .build_cartesian_2d(0.0..minutes(SAMPLES), 0.0..range(values).1 * 1.1)?;
        chart
            .configure_mesh()
            .max_light_lines(0)
            .x_labels(5)
            .y_labels(6)
            .label_style(("sans-serif", 14))
            .x_desc("minutes")
            .draw()?;
        let points: Vec<_> = (1..).map(minutes).zip(values.iter().copied()).collect();
        chart.draw_series([PathElement::new(
            points,
            RGBColor(31, 119, 180).stroke_width(2),
        )])?;
    }
    Ok(root.present()?)
}
