//! The list of benchmarks, in report order.

mod backend;
mod batches;
pub mod calls;
mod cluster;
mod footprint;
mod growth;
mod hosted;
mod import;
mod memory;
mod multixacts;
mod pooler;
mod positions;
mod profile;
mod purge;
mod purge_late;
mod purge_scale;
mod replication;
mod silence;
mod steady;
mod throughput;
mod views;
mod wal;

use anyhow::Result;

use crate::report::Report;
use crate::Bench;

pub struct Measure {
    pub name: &'static str,
    pub title: &'static str,
    pub run: fn(&Bench, &mut Report) -> Result<()>,
}

const fn measure(
    name: &'static str,
    title: &'static str,
    run: fn(&Bench, &mut Report) -> Result<()>,
) -> Measure {
    Measure { name, title, run }
}

/// The benchmark that needs different server settings, and is therefore not part of a complete run.
pub const STEADY: &str = "steady";

pub const MEASURES: &[Measure] = &[
    measure(
        "async",
        "new calls, asynchronous commit",
        throughput::asynchronous,
    ),
    measure(
        "sync",
        "new calls, synchronous commit",
        throughput::synchronous,
    ),
    measure("reserve", "reserve and complete", calls::reserve),
    measure("large", "reserve and complete, 8 kB bodies", calls::large),
    measure("attempts", "begin and complete an attempt", calls::attempts),
    measure(
        "ignored",
        "replay of 8 kB with an ignored path",
        calls::ignored,
    ),
    measure("profile", "whose code a call runs", profile::run),
    measure("backend", "one call, in the backend", backend::run),
    measure("replay", "replays", throughput::replays),
    measure(
        "standby",
        "replays under synchronous replication",
        replication::run,
    ),
    measure("silence", "what a replay writes", silence::run),
    measure("hot", "one hot account, 32 clients", throughput::hot),
    measure(
        "multixacts",
        "multixacts, 16 clients on 8 accounts",
        multixacts::run,
    ),
    measure("batches", "messages by the batch", batches::run),
    measure("positions", "a long log in one transaction", positions::run),
    measure("hosted", "the SQL edition", hosted::run),
    measure("pooler", "10,000 clients behind a pooler", pooler::run),
    measure("cluster", "three Citus nodes", cluster::run),
    measure("footprint", "WAL and space of a debit", footprint::run),
    measure("wal", "WAL of requests, purging and vacuum", wal::run),
    measure("growth", "rate as records grow", growth::run),
    measure(
        "purge",
        "purging, alone and under eight writers",
        purge::run,
    ),
    measure("late", "purging after late transactions", purge_late::run),
    measure("purge_scale", "blocks that a purge reads", purge_scale::run),
    measure(
        "views",
        "monitoring views at three million records",
        views::run,
    ),
    measure(
        STEADY,
        "20 minutes of writes and purging (runs only when named)",
        steady::run,
    ),
    measure("import", "importing ten times the rows", import::run),
    measure("memory", "memory that a backend keeps", memory::run),
];
