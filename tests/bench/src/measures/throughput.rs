//! Measures calls per second, with one connection per client and prepared statements.

use anyhow::Result;

use crate::load::{
    Contender, Load, BARE, BY_HAND, DEBIT, DEBIT_EDITION, DEBIT_SPI, ONE_STATEMENT, REPLAY,
    REPLAY_EDITION, RUN_MINIMAL, RUN_ONCE, RUN_ONCE_EDITION, RUN_SQL_ONCE, STORED_REPLY, TYPED,
};
use crate::report::{Reach, Report};
use crate::rounds::{self, Rounds};
use crate::{database, Bench, DATABASE};

/// The report's groups for first calls.
pub const ASYNCHRONOUS: &str = "asynchronous commit";
pub const SYNCHRONOUS: &str = "synchronous commit";

const UNIT: &str = "/s";
/// The number of clients that contend for the hot account.
const CROWD: u64 = 32;

/// A separate database for contenders that share the tables of `debit_once` and `run_once`. Those tables would
/// otherwise grow twice as fast as the baselines' tables.
const SECOND_DATABASE: &str = "second";

/// The contenders with either kind of commit. Each is next to its hardest baseline, so that both run under similar
/// background load.
const FIRST_CALLS: [Contender; 9] = [
    BARE,
    BY_HAND,
    ONE_STATEMENT,
    DEBIT,
    TYPED,
    DEBIT_EDITION,
    RUN_ONCE_EDITION,
    RUN_MINIMAL,
    RUN_ONCE,
];

/// Each call and its baseline.
const COMPARISONS: [(Contender, Contender); 9] = [
    (DEBIT, TYPED),
    (DEBIT, ONE_STATEMENT),
    (DEBIT, BY_HAND),
    (DEBIT, BARE),
    (DEBIT_SPI, TYPED),
    (DEBIT_EDITION, TYPED),
    (RUN_ONCE, RUN_MINIMAL),
    (RUN_SQL_ONCE, RUN_MINIMAL),
    (RUN_ONCE_EDITION, RUN_MINIMAL),
];

pub fn asynchronous(bench: &Bench, report: &mut Report) -> Result<()> {
    database::create(&bench.server, SECOND_DATABASE, bench.accounts)?;
    database::seed(&bench.server, SECOND_DATABASE, bench.accounts)?;
    bench.server.settle(SECOND_DATABASE)?;
    bench.server.settle(DATABASE)?;
    let second = [RUN_SQL_ONCE, DEBIT_SPI];
    let contenders = [&FIRST_CALLS[..], &second].concat();
    let rounds = rounds::rates_at(&contenders, bench.rounds, |contender| {
        let is_second = second.iter().any(|other| other.name == contender.name);
        let database = if is_second { SECOND_DATABASE } else { DATABASE };
        (&bench.server, bench.load(database))
    })?;
    report_first_calls(report, ASYNCHRONOUS, &rounds);
    database::drop(&bench.server, SECOND_DATABASE)
}

pub fn synchronous(bench: &Bench, report: &mut Report) -> Result<()> {
    bench.server.settle(DATABASE)?;
    let load = Load {
        synchronous: true,
        ..bench.load(DATABASE)
    };
    let rounds = rounds::rates(&bench.server, load, &FIRST_CALLS, bench.rounds)?;
    report_first_calls(report, SYNCHRONOUS, &rounds);
    Ok(())
}

fn report_first_calls(report: &mut Report, group: &'static str, rounds: &Rounds) {
    rounds.tell(report, group, UNIT);
    for (call, baseline) in COMPARISONS {
        rounds.compare(report, group, call, baseline);
    }
}

pub fn replays(bench: &Bench, report: &mut Report) -> Result<()> {
    bench.server.settle(DATABASE)?;
    let contenders = [REPLAY, STORED_REPLY, REPLAY_EDITION];
    let rounds = rounds::rates(
        &bench.server,
        bench.load(DATABASE),
        &contenders,
        bench.rounds,
    )?;
    rounds.tell(report, "replays", UNIT);
    for call in [REPLAY, REPLAY_EDITION] {
        rounds.compare(report, "replays", call, STORED_REPLY);
    }
    Ok(())
}

pub fn hot(bench: &Bench, report: &mut Report) -> Result<()> {
    bench.server.settle(DATABASE)?;
    let load = Load {
        clients: CROWD,
        accounts: 1,
        ..bench.load(DATABASE)
    };
    let rounds = rounds::rates(&bench.server, load, &[BARE, DEBIT], bench.rounds)?;
    rounds.tell(report, "one hot account, 32 clients", UNIT);
    report.figure(
        "hot account, 32 clients / bare UPDATE on it",
        Reach::AtLeast(0.9),
        rounds.ratios(DEBIT, BARE),
    );
    Ok(())
}
