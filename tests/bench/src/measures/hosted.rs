//! The calls of the SQL edition, each compared with a hand-written PL/pgSQL function.

use anyhow::Result;

use crate::load::{Contender, Length, Load};
use crate::report::{Reach, Report};
use crate::{database, rounds, Bench};

const DATABASE: &str = "hosted";
const EDITION: &str = include_str!("../../../../sql/hosted/idempotency.sql");

/// Each call's report group, script and number of transactions per run.
const CALLS: [(&str, &str, u64); 11] = [
    ("SQL edition: debit_once", "debit_once", 3000),
    ("SQL edition: consume_once", "hosted_consume", 3000),
    ("SQL edition: accept_message", "hosted_accept", 6000),
    ("SQL edition: redelivery", "hosted_redelivery", 8000),
    ("SQL edition: accept_messages of 100", "hosted_batch", 300),
    ("SQL edition: accept_position", "hosted_position", 6000),
    ("SQL edition: reserve and complete", "reserve", 2000),
    ("SQL edition: replay", "hosted_replay", 6000),
    ("SQL edition: run_once", "hosted_run", 2000),
    ("SQL edition: run_sql_once", "hosted_run_sql", 2000),
    ("SQL edition: attempt", "attempt", 2000),
];

pub fn run(bench: &Bench, report: &mut Report) -> Result<()> {
    let server = &bench.server;
    let create = format!("CREATE DATABASE {DATABASE} TEMPLATE template0");
    server.run("postgres", &create)?;
    // Turns off fsync, because attempts ignore `synchronous_commit = off`.
    let result = server.with_setting("fsync", "off", || compare(bench, report));
    database::drop(server, DATABASE)?;
    let drop_roles = "DROP ROLE IF EXISTS bench_edition, bench_handwritten";
    server.run("postgres", drop_roles)?;
    result
}

fn compare(bench: &Bench, report: &mut Report) -> Result<()> {
    let server = &bench.server;
    let install = format!("SET idempotency_sql.install_schema = edition;\n{EDITION}");
    server.run(DATABASE, &install)?;
    server.run(DATABASE, include_str!("../../sql/hosted.sql"))?;
    server.settle(DATABASE)?;
    for (group, script, transactions) in CALLS {
        let contender = |name, user| Contender { name, script, user };
        let by_hand = contender("hand-written PL/pgSQL", "bench_handwritten");
        let edition = contender("the SQL edition", "bench_edition");
        let load = Load {
            length: Length::Transactions(transactions),
            accounts: 10_000,
            synchronous: true,
            ..bench.load(DATABASE)
        };
        let rounds = rounds::alternate(&[by_hand, edition], bench.rounds, |contender, _| {
            Ok(load.run(server, contender)?.rate)
        })?;
        rounds.tell(report, group, "/s");
        let name = format!("{group} / {}", by_hand.name);
        report.figure(name, Reach::AtLeast(0.5), rounds.ratios(edition, by_hand));
    }
    Ok(())
}
