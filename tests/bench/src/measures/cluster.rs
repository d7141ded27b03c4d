//! Compares three Citus nodes with a single server. All run on this machine, so the results show Citus's overhead per
//! call, not the gain from more machines.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::Arc;

use anyhow::Result;
use postgres::{Config, NoTls};

use crate::actions::{self, BARE};
use crate::load::Contender;
use crate::report::{Reach, Report};
use crate::server::{Server, CALLER};
use crate::{database, rounds, Bench, DATABASE};

/// The database that `tests/bench/cluster.sh` prepares.
const DISTRIBUTED: &str = "spread";

const DEBIT: Contender = Contender {
    name: "debit_once",
    ..actions::DEBIT.extension
};
const DEBIT_ON_CLUSTER: Contender = Contender {
    name: "debit_once, three nodes",
    ..DEBIT
};
const BARE_ON_CLUSTER: Contender = Contender {
    name: "bare UPDATE, three nodes",
    ..BARE
};

/// Each first call's name, its target number of remote commands, and its statements. `KEY` stands for the request key.
const FIRST_CALLS: [(&str, Reach, &[&str]); 4] = [
    (
        "debit_once with wait_timeout set",
        Reach::AtMost(1.0),
        &[
            "SET idempotency.wait_timeout = '2s'",
            "SELECT debit_once(1, 'KEY', 1)",
        ],
    ),
    (
        "an attempt in autocommit mode",
        Reach::AtMost(4.0),
        &[BEGIN_ATTEMPT, COMPLETE_ATTEMPT],
    ),
    (
        "an attempt in transaction blocks",
        Reach::Told,
        &[
            "BEGIN",
            BEGIN_ATTEMPT,
            "COMMIT",
            "BEGIN",
            COMPLETE_ATTEMPT,
            "COMMIT",
        ],
    ),
    (
        "reserve, insert, complete",
        Reach::Told,
        &[
            "BEGIN",
            "SELECT reserve_request('s', 'buy:v1', 'KEY', '1')",
            "INSERT INTO bare.purchase VALUES (1)",
            "SELECT complete_request('1')",
            "COMMIT",
        ],
    ),
];
const BEGIN_ATTEMPT: &str =
    "SELECT state FROM begin_attempt('s', 'call:v1', 'KEY', '1', token => md5('')::uuid)";
const COMPLETE_ATTEMPT: &str =
    "SELECT state FROM complete_attempt('s', 'call:v1', 'KEY', md5('')::uuid, '1')";

/// Counts the commands that the coordinator sends to workers when a session runs the statements a second time.
fn remote_commands(coordinator: &Server, name: &str, statements: &[&str]) -> Result<u32> {
    let count = Arc::new(AtomicU32::new(0));
    let counter = Arc::clone(&count);
    let mut session = Config::new()
        .host(&coordinator.host)
        .port(coordinator.port)
        .dbname(DISTRIBUTED)
        .user(CALLER)
        .options("-c citus.log_remote_commands=on")
        .notice_callback(move |notice| {
            counter.fetch_add(
                notice.message().starts_with("issuing").into(),
                Ordering::Relaxed,
            );
        })
        .connect(NoTls)?;
    for round in 0..2 {
        count.store(0, Ordering::Relaxed);
        for statement in statements {
            session.batch_execute(&statement.replace("KEY", &format!("{name} {round}")))?;
        }
    }
    Ok(count.load(Ordering::Relaxed))
}

pub fn run(bench: &Bench, report: &mut Report) -> Result<()> {
    let Some(host) = bench.coordinator.clone() else {
        report.skip("three nodes: this server has no Citus");
        return Ok(());
    };
    let coordinator = Server {
        host,
        ..bench.server.clone()
    };
    for schema in ["idempotency", "bare"] {
        database::add_accounts(&coordinator, DISTRIBUTED, schema, bench.accounts)?;
    }
    for (name, target, statements) in FIRST_CALLS {
        let commands = remote_commands(&coordinator, name, statements)?;
        report.figure(
            format!("remote commands: {name}"),
            target,
            vec![commands.into()],
        );
    }
    coordinator.settle(DISTRIBUTED)?;
    bench.server.settle(DATABASE)?;

    let contenders = [DEBIT, DEBIT_ON_CLUSTER, BARE, BARE_ON_CLUSTER];
    let rounds = rounds::rates_at(&contenders, bench.rounds.min(5), |contender| {
        let (server, database) = if [DEBIT.name, BARE.name].contains(&contender.name) {
            (&bench.server, DATABASE)
        } else {
            (&coordinator, DISTRIBUTED)
        };
        let mut load = bench.load(database);
        // Matches the workers, which commit synchronously because Citus does not propagate the session's setting.
        load.synchronous = true;
        (server, load)
    })?;
    rounds.tell(report, "one server and Citus, sync commit", "/s");
    for (three, one) in [(DEBIT_ON_CLUSTER, DEBIT), (BARE_ON_CLUSTER, BARE)] {
        let name = format!("{} / one server", three.name);
        report.figure(name, Reach::Told, rounds.ratios(three, one));
    }
    Ok(())
}
