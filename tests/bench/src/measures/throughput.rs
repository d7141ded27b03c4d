//! Measures calls per second, with one connection per client and prepared statements.

use anyhow::Result;

use crate::load::{
    Load, BARE, BY_APP, BY_HAND, DEBIT, DEBIT_SPI, EFFECT, GENERAL, ONE_STATEMENT, PLAIN_INSERT,
    REPLAY, REPLAY_BY_HAND, REPLAY_SPI, RUN_ONCE, RUN_SQL_ONCE, STORED_REPLY,
};
use crate::report::{Reach, Report};
use crate::{database, rounds, Bench, DATABASE};

const UNIT: &str = "/s";
/// The number of clients that contend for the hot account.
const CROWD: u64 = 32;

/// A separate database for contenders that share the tables of `debit_once` and `run_once`. Those tables would
/// otherwise grow twice as fast as the baselines' tables.
const SECOND_DATABASE: &str = "second";

pub fn asynchronous(bench: &Bench, report: &mut Report) -> Result<()> {
    database::create(&bench.server, SECOND_DATABASE, bench.accounts)?;
    database::seed(&bench.server, SECOND_DATABASE, bench.accounts)?;
    bench.server.settle(DATABASE)?;
    let contenders = [
        BARE,
        DEBIT,
        EFFECT,
        RUN_ONCE,
        GENERAL,
        PLAIN_INSERT,
        RUN_SQL_ONCE,
        DEBIT_SPI,
        ONE_STATEMENT,
        BY_HAND,
        BY_APP,
    ];
    let rounds = rounds::rates_at(&contenders, bench.rounds, |contender| {
        let is_second = [DEBIT_SPI.name, RUN_SQL_ONCE.name].contains(&contender.name);
        let database = if is_second { SECOND_DATABASE } else { DATABASE };
        (&bench.server, bench.load(database))
    })?;
    database::drop(&bench.server, SECOND_DATABASE)?;
    rounds.tell(report, "new calls, async commit", UNIT);
    report.figure(
        "new debit / bare UPDATE, async commit",
        Reach::AtLeast(0.9),
        rounds.ratios(DEBIT, BARE),
    );
    report.figure(
        "new debit / one SQL statement, async commit",
        Reach::AtLeast(1.5),
        rounds.ratios(DEBIT, ONE_STATEMENT),
    );
    report.figure(
        "new debit by plain SQL / PL/pgSQL by hand, async commit",
        Reach::AtLeast(1.0),
        rounds.ratios(DEBIT_SPI, BY_HAND),
    );
    report.figure(
        "run_once / its effect and one INSERT, async commit",
        Reach::AtLeast(1.0),
        rounds.ratios(RUN_ONCE, PLAIN_INSERT),
    );
    report.figure(
        "new debit / PL/pgSQL by hand, async commit",
        Reach::Told,
        rounds.ratios(DEBIT, BY_HAND),
    );
    report.figure(
        "run_once with that UPDATE / bare UPDATE, async commit",
        Reach::Told,
        rounds.ratios(RUN_ONCE, BARE),
    );
    report.figure(
        "run_once / general routine by hand, async commit",
        Reach::AtLeast(1.15),
        rounds.ratios(RUN_ONCE, GENERAL),
    );
    report.figure(
        "run_sql_once with that UPDATE / bare UPDATE, async commit",
        Reach::Told,
        rounds.ratios(RUN_SQL_ONCE, BARE),
    );
    Ok(())
}

pub fn synchronous(bench: &Bench, report: &mut Report) -> Result<()> {
    bench.server.settle(DATABASE)?;
    let load = Load {
        synchronous: true,
        ..bench.load(DATABASE)
    };
    let rounds = rounds::rates(
        &bench.server,
        load,
        &[BARE, DEBIT, ONE_STATEMENT, BY_HAND],
        bench.rounds,
    )?;
    rounds.tell(report, "new calls, sync commit", UNIT);
    report.figure(
        "new debit / bare UPDATE, sync commit",
        Reach::AtLeast(0.95),
        rounds.ratios(DEBIT, BARE),
    );
    report.figure(
        "new debit / one SQL statement, sync commit",
        Reach::AtLeast(1.3),
        rounds.ratios(DEBIT, ONE_STATEMENT),
    );
    report.figure(
        "new debit / PL/pgSQL by hand, sync commit",
        Reach::Told,
        rounds.ratios(DEBIT, BY_HAND),
    );
    Ok(())
}

pub fn replays(bench: &Bench, report: &mut Report) -> Result<()> {
    bench.server.settle(DATABASE)?;
    let contenders = [STORED_REPLY, REPLAY, REPLAY_SPI, REPLAY_BY_HAND];
    let rounds = rounds::rates(
        &bench.server,
        bench.load(DATABASE),
        &contenders,
        bench.rounds,
    )?;
    rounds.tell(report, "replays", UNIT);
    report.figure(
        "replay / primary-key SELECT of the reply",
        Reach::AtLeast(0.9),
        rounds.ratios(REPLAY, STORED_REPLY),
    );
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
