//! Three Citus nodes beside one server. All share this machine, so it shows what a call costs there, and not what
//! more machines gain.

use anyhow::Result;

use crate::load::{Contender, BARE, DEBIT};
use crate::report::{Reach, Report};
use crate::server::Server;
use crate::{database, rounds, Bench, DATABASE};

/// The database that `tests/bench/cluster.sh` prepares.
const DISTRIBUTED: &str = "spread";

const DEBIT_ON_CLUSTER: Contender = Contender {
    name: "debit_once, three nodes",
    ..DEBIT
};
const BARE_ON_CLUSTER: Contender = Contender {
    name: "bare UPDATE, three nodes",
    ..BARE
};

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
    coordinator.settle(DISTRIBUTED)?;
    bench.server.settle(DATABASE)?;

    let contenders = [DEBIT, DEBIT_ON_CLUSTER, BARE, BARE_ON_CLUSTER];
    let rounds = rounds::rates_at(&contenders, bench.rounds, |contender| {
        let (server, database) = if [DEBIT.name, BARE.name].contains(&contender.name) {
            (&bench.server, DATABASE)
        } else {
            (&coordinator, DISTRIBUTED)
        };
        let mut load = bench.load(database);
        // As on the workers, to which Citus does not pass a session's setting.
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
