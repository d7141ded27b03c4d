//! Measures accepting 100,000 positions of one stream in a single transaction.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use postgres::{Client, Statement};

use crate::load::{Contender, contender};
use crate::report::{Reach, Report};
use crate::rounds::Rounds;
use crate::{Bench, DATABASE};

const POSITIONS: i64 = 100_000;
const BATCH: i64 = 1_000;

const ACCEPT: Contender = contender(
    "accept_positions",
    "SELECT count(*) FILTER (WHERE verdict = 'accepted')
       FROM accept_positions('bench', $1, (SELECT array_agg(n) FROM generate_series($2::bigint, $3) AS n))",
);
/// Assumes ascending positions and one consumer, so it is a lower limit.
const UPSERT: Contender = contender(
    "one statement",
    "WITH batch AS (SELECT unnest(array_agg(n)) AS n FROM generate_series($2::bigint, $3) AS n),
          old AS (SELECT position FROM inbox.position WHERE subscriber = 'bench' AND stream = $1),
          new AS (INSERT INTO inbox.position AS p SELECT 'bench', $1, max(n) FROM batch
                  ON CONFLICT (subscriber, stream) DO UPDATE SET position = GREATEST(p.position, excluded.position))
     SELECT count(*) FROM batch WHERE n > COALESCE((TABLE old), 0)",
);

pub fn run(bench: &Bench, report: &mut Report) -> Result<()> {
    for level in ["READ COMMITTED", "SERIALIZABLE"] {
        let rates = rates(bench, level)?;
        let group = format!("100,000 positions in one transaction, 1,000 per call, {level}");
        rates.tell(report, &group, "/s");
        rates.compare_with_target(report, &group, ACCEPT, UPSERT, Reach::AtLeast(0.25));
    }
    Ok(())
}

struct Runner {
    contender: Contender,
    session: Client,
    statement: Statement,
    /// The time that its statements have taken in the current round.
    spent: Duration,
    rates: Vec<f64>,
}

/// Measures the positions accepted per second. A round lasts until every contender has run for `bench.seconds`. The
/// first round is not reported.
fn rates(bench: &Bench, level: &str) -> Result<Rounds> {
    let mut runners = Vec::new();
    for contender in [ACCEPT, UPSERT] {
        let mut session = bench.server.session(DATABASE, contender.user)?;
        session.batch_execute(&format!(
            "SET synchronous_commit = off; SET default_transaction_isolation = '{level}'"
        ))?;
        runners.push(Runner {
            contender,
            statement: session.prepare(contender.script)?,
            session,
            spent: Duration::ZERO,
            rates: Vec::new(),
        });
    }
    for round in 0..=bench.rounds {
        let mut streams = 0;
        while runners.iter().any(|it| it.spent.as_secs() < bench.seconds) {
            streams += 1;
            accept_stream(&mut runners, &format!("{level} {round} {streams}"))?;
        }
        for runner in &mut runners {
            let seconds = std::mem::take(&mut runner.spent).as_secs_f64();
            runner.rates.push((streams * POSITIONS) as f64 / seconds);
        }
    }
    let reported = |it: &Runner| (it.contender, it.rates[1..].to_vec());
    Ok(Rounds(runners.iter().map(reported).collect()))
}

/// Has each contender accept the positions of a new stream in one transaction.
fn accept_stream(runners: &mut [Runner], stream: &str) -> Result<()> {
    take_turns(runners, |it| Ok(it.session.batch_execute("BEGIN")?))?;
    for first in (1..=POSITIONS).step_by(BATCH as usize) {
        let last = first + BATCH - 1;
        take_turns(runners, |it| {
            let row = it
                .session
                .query_one(&it.statement, &[&stream, &first, &last])?;
            let accepted: i64 = row.get(0);
            ensure!(accepted == BATCH, "{accepted} of {BATCH} were accepted");
            Ok(())
        })?;
    }
    take_turns(runners, |it| Ok(it.session.batch_execute("COMMIT")?))
}

/// Times one statement of each contender, in random order.
fn take_turns(runners: &mut [Runner], send: impl Fn(&mut Runner) -> Result<()>) -> Result<()> {
    fastrand::shuffle(runners);
    for runner in runners {
        let started = Instant::now();
        send(runner)?;
        runner.spent += started.elapsed();
    }
    Ok(())
}
