//! The list of benchmarks, in report order.

mod batches;
mod cache;
mod calls;
mod growth;
mod import;
mod items;
mod memory;
mod method;
mod pooler;
mod positions;
mod purge;
mod purge_backlog;
mod purge_scale;
mod silence;
mod steady;
mod storage;
mod wal;

use anyhow::Result;

use crate::Bench;
use crate::report::Report;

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

/// The slow check of the method, which is not part of a complete run either.
pub const METHOD: &str = "method";

/// The slow check that the purge keeps up, which is not part of a complete run either.
pub const BACKLOG: &str = "purge_backlog";

/// Names of earlier releases, which a script may still pass.
pub const RETIRED: &[&str] = &[
    "async",
    "backend",
    "cluster",
    "footprint",
    "hosted",
    "ignored",
    "late",
    "multixacts",
    "profile",
    "standby",
    "sync",
    "views",
];

pub const MEASURES: &[Measure] = &[
    measure("debit", "debit_once", calls::debit),
    measure("consume", "consume_once", calls::consume),
    measure("accept", "accept_message", calls::accept),
    measure("run_once", "run_once and run_sql_once", calls::run_once),
    measure("reserve", "reserve and complete", calls::reserve),
    measure(
        "large",
        "reserve and complete, 16 kB response",
        calls::large,
    ),
    measure("attempts", "begin and complete an attempt", calls::attempts),
    measure("serializable", "calls at SERIALIZABLE", calls::serializable),
    measure(
        "trigger",
        "debit_once with an audit trigger",
        calls::audited,
    ),
    measure("replay", "replays", calls::replays),
    measure("unprepared", "unprepared statements", calls::unprepared),
    measure("session", "a new session's first call", calls::new_session),
    measure(
        METHOD,
        "short turns against uninterrupted runs (runs only when named)",
        method::run,
    ),
    measure("silence", "what a replay writes", silence::run),
    measure("hot", "one hot account, 32 clients", calls::hot),
    measure("batches", "messages by the batch", batches::run),
    measure("items", "debit_batch and run_batch", items::run),
    measure("positions", "a long log in one transaction", positions::run),
    measure("pooler", "10,000 clients behind a pooler", pooler::run),
    measure("storage", "WAL and disk space per key", storage::run),
    measure("cache", "an index ten times shared_buffers", cache::run),
    measure("wal", "WAL of requests, purging and vacuum", wal::run),
    measure("growth", "rate as records grow", growth::run),
    measure("purge", "purging, alone and under writers", purge::run),
    measure(
        BACKLOG,
        "short purges against a batch consumer (runs only when named)",
        purge_backlog::run,
    ),
    measure("purge_scale", "blocks that a purge reads", purge_scale::run),
    measure(
        STEADY,
        "20 minutes of writes and purging (runs only when named)",
        steady::run,
    ),
    measure("import", "importing ten times the rows", import::run),
    measure("memory", "memory that a backend keeps", memory::run),
];
