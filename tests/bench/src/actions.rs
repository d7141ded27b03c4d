//! The actions that an application performs with a key, each with its implementations.

use crate::load::{Contender, contender};
use crate::server::SPI_CALLER;

pub struct Action {
    pub name: &'static str,
    pub extension: Contender,
    /// The leanest hand-written SQL that replays a retry and rejects a mismatch. For messages, it only skips a retry.
    pub baseline: Contender,
    /// Other calls of this project for the same action. They use the tables of `extension` and `edition()`.
    pub variants: &'static [Contender],
    /// A second baseline for clients that prepare no statements, unless `baseline` is a function already.
    pub as_functions: Option<Contender>,
    /// A second baseline for the variants' comparison, if `baseline` guarantees less than the call does.
    pub same_guarantee: Option<Contender>,
}

impl Action {
    pub const fn without_variants(&self) -> Self {
        Self {
            variants: &[],
            same_guarantee: None,
            ..*self
        }
    }

    pub const fn edition(&self) -> Contender {
        self.extension.in_edition(EDITION)
    }

    /// The report's group for this action in that mode.
    pub fn group(&self, mode: &str) -> String {
        format!("{}, {mode}", self.name)
    }
}

/// The modes: first calls whose commits do not wait for the disk, first calls whose commits do, and retries.
pub const CPU_BOUND: &str = "CPU-bound";
pub const DURABLE: &str = "durable";
pub const REPLAYED: &str = "replayed";
/// Like `CPU_BOUND`, with statements that are not prepared.
pub const UNPREPARED: &str = "unprepared";
/// Like `CPU_BOUND`, at that isolation level.
pub const SERIALIZABLE: &str = "SERIALIZABLE";
/// Like `CPU_BOUND`, with an audit trigger on every contender's accounts.
pub const AUDITED: &str = "with an audit trigger";

/// The name of the baseline's second copy, whose ratio to the first shows the error of the method.
pub const CONTROL: &str = "control";

/// The name of each call starts with one of these.
pub const EXTENSION: &str = "extension";
pub const EDITION: &str = "SQL edition";

pub const BARE: Contender = contender("bare UPDATE", "bare_update");

pub const DEBIT: Action = Action {
    name: "debit",
    extension: contender(EXTENSION, "debit_once"),
    baseline: contender("hand-written function", "debit_by_hand"),
    variants: &[Contender {
        user: SPI_CALLER,
        ..contender("extension, SPI", "debit_once")
    }],
    as_functions: None,
    same_guarantee: None,
};

pub const CREDIT: Action = Action {
    name: "consume_once",
    extension: contender(EXTENSION, "consume_once"),
    baseline: contender("hand-written statement", "consume_statement"),
    variants: &[],
    as_functions: None,
    same_guarantee: None,
};

pub const ACCEPTANCE: Action = Action {
    name: "accept_message",
    extension: contender(EXTENSION, "accept_message"),
    baseline: contender("hand-written statement", "accept_statement"),
    variants: &[],
    as_functions: None,
    same_guarantee: None,
};

const TAKE: &str = "take:v1";
/// Like `run_once`, inserts the key before the effect, so that a concurrent duplicate waits instead of failing.
const RUN_FUNCTION: Contender = contender("hand-written function", "run_function").of(TAKE);
pub const RUN_ONCE: Action = Action {
    name: "run_once",
    extension: contender(EXTENSION, "run_once").of(TAKE),
    baseline: contender("hand-written statement", "run_statement").of(TAKE),
    variants: &[contender("extension, run_sql_once", "run_sql_once").of(TAKE)],
    as_functions: Some(RUN_FUNCTION),
    same_guarantee: Some(RUN_FUNCTION),
};

// These operations are configured in `contracts.sql`.
pub const RESERVED: &str = "order:v1";
pub const UNRECONCILED: &str = "email:v1";
pub const RECONCILED: &str = "payment:v1";

pub const RESERVATION: Action = Action {
    name: "reservation",
    extension: contender(EXTENSION, "reserve").of(RESERVED),
    baseline: contender("hand-written statements", "reserve_by_hand").of(RESERVED),
    variants: &[],
    as_functions: Some(contender("hand-written functions", "reserve_functions").of(RESERVED)),
    same_guarantee: None,
};
pub const LARGE: Action = Action {
    name: "reservation with a 16 kB response",
    ..RESERVATION
};

pub const WITH_HISTORY: Contender = contender("extension with history", "attempt").of(RECONCILED);
pub const EDITION_WITH_HISTORY: Contender = WITH_HISTORY.in_edition("SQL edition with history");
/// Only the variants have an operation that is reconciled, and that therefore keeps a history.
pub const ATTEMPT: Action = Action {
    name: "attempt",
    extension: contender(EXTENSION, "attempt").of(UNRECONCILED),
    baseline: contender("hand-written statements", "attempt_by_hand").of(UNRECONCILED),
    variants: &[WITH_HISTORY, EDITION_WITH_HISTORY],
    as_functions: Some(contender("hand-written functions", "attempt_functions").of(UNRECONCILED)),
    same_guarantee: None,
};
