//! Measures the time per call without client, network or commit overhead, by making many calls in one statement.

use std::time::Instant;

use anyhow::Result;

use crate::load::{
    Contender, BY_HAND, DEBIT, DEBIT_SPI, DEBIT_UNCOUNTED, EFFECT, GENERAL, PLAIN_INSERT, REPLAY,
    REPLAY_BY_HAND, REPLAY_SPI, REPLAY_UNCOUNTED, RUN_ONCE, RUN_SQL_ONCE,
};
use crate::report::{Reach, Report};
use crate::rounds;
use crate::{Bench, DATABASE};

/// The number of calls per statement, each on a different account.
const CALLS: u64 = 20_000;

pub fn run(bench: &Bench, report: &mut Report) -> Result<()> {
    bench.server.settle(DATABASE)?;
    // An unmeasured first round warms up plans and caches, and logs the full-page images.
    let new = in_backend(bench, &[DEBIT, BY_HAND, DEBIT_SPI, DEBIT_UNCOUNTED])?;
    new.tell(report, "new debit, in backend", "us");
    report.figure(
        "PL/pgSQL by hand / new debit, time in backend",
        Reach::AtLeast(5.0),
        new.ratios(BY_HAND, DEBIT),
    );
    report.figure(
        "new debit / the same uncounted, time in backend",
        Reach::Told,
        new.ratios(DEBIT, DEBIT_UNCOUNTED),
    );
    let general = in_backend(
        bench,
        &[RUN_ONCE, GENERAL, PLAIN_INSERT, EFFECT, RUN_SQL_ONCE],
    )?;
    general.tell(report, "new run_once, in backend", "us");
    report.figure(
        "general routine by hand / run_once, time in backend",
        Reach::AtLeast(1.15),
        general.ratios(GENERAL, RUN_ONCE),
    );
    report.figure(
        "effect and one INSERT / run_once, time in backend",
        Reach::AtLeast(1.0),
        general.ratios(PLAIN_INSERT, RUN_ONCE),
    );
    let replays = in_backend(
        bench,
        &[REPLAY, REPLAY_BY_HAND, REPLAY_SPI, REPLAY_UNCOUNTED],
    )?;
    replays.tell(report, "replay, in backend", "us");
    report.figure(
        "replay / the same uncounted, time in backend",
        Reach::Told,
        replays.ratios(REPLAY, REPLAY_UNCOUNTED),
    );
    Ok(())
}

/// Measures each contender's time per call, in microseconds.
fn in_backend(bench: &Bench, contenders: &[Contender]) -> Result<rounds::Rounds> {
    let calls = CALLS.min(bench.accounts);
    let mut sessions = Vec::new();
    for contender in contenders {
        let mut session = bench.server.session(DATABASE, contender.user)?;
        session.batch_execute("SET synchronous_commit = off")?;
        sessions.push((contender.name, session));
    }
    let mut run = |contender: Contender, key: &str| -> Result<f64> {
        let session = sessions
            .iter_mut()
            .find(|(name, _)| *name == contender.name)
            .map(|(_, session)| session)
            .expect("a session for each contender");
        let key = match contender.script {
            "replay" | "replay_by_hand" => "replay".to_owned(),
            _ => format!("{}{}{key}", contender.user, contender.script),
        };
        let statement = session.prepare(&statement(contender))?;
        let started = Instant::now();
        session.query_one(&statement, &[&key, &(calls as i64)])?;
        Ok(started.elapsed().as_secs_f64() * 1e6 / calls as f64)
    };
    for contender in contenders {
        run(*contender, "warming")?;
    }
    rounds::alternate(contenders, bench.rounds, |contender, round| {
        run(contender, &format!("round{round}"))
    })
}

/// Returns a statement that makes one call per account. $1 is the key, and $2 the number of accounts.
fn statement(contender: Contender) -> String {
    const ACCOUNTS: &str = "generate_series(1::bigint, $2) AS n";
    const IDENTITY: &str = "n::text, 'take:v1', $1";
    const REQUEST: &str = "jsonb_build_object('account_id', n, 'amount', 1)";
    const COMMAND: &str = "UPDATE effect.account SET balance = balance - ($1 ->> ''amount'')::bigint \
         WHERE account_id = ($1 ->> ''account_id'')::bigint RETURNING jsonb_build_object(''balance'', balance)";
    let general = match contender.script {
        "run_once" => format!("run_once({IDENTITY}, {REQUEST}, 'effect.take(jsonb)')"),
        "run_sql_once" => format!("run_sql_once({IDENTITY}, {REQUEST}, '{COMMAND}')"),
        "general" => format!("general.run_once({IDENTITY}, {REQUEST})"),
        "plain_insert" => {
            format!("(SELECT plain_insert.run({IDENTITY}, {REQUEST}) AS response)")
        }
        // The effect alone takes no key, so the WHERE clause only makes use of $1.
        "effect" => {
            format!("(SELECT effect.take({REQUEST}) AS response WHERE $1::text IS NOT NULL)")
        }
        "by_hand" | "replay_by_hand" => {
            return format!("SELECT count(by_hand.debit_once(n, $1, 1)) FROM {ACCOUNTS}")
        }
        _ => return format!("SELECT count(debit_once(n, $1, 1)) FROM {ACCOUNTS}"),
    };
    format!("SELECT count(o.response) FROM {ACCOUNTS}, LATERAL {general} AS o")
}
