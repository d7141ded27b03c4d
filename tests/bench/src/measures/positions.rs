//! Measures accepting 100,000 positions of one stream in a single transaction.

use std::time::Instant;

use anyhow::{ensure, Result};
use postgres::Client;

use crate::load::{contender, Contender};
use crate::report::{Reach, Report};
use crate::server::CALLER;
use crate::{rounds, Bench, DATABASE};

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
    let mut session = bench.server.session(DATABASE, CALLER)?;
    session.batch_execute("SET synchronous_commit = off")?;
    let rates = rounds::alternate(&[ACCEPT, UPSERT], bench.rounds, |contender, round| {
        rate(&mut session, contender, &format!("round {round}"))
    })?;
    let group = "100,000 positions in one transaction, 1,000 per call";
    rates.tell(report, group, "/s");
    rates.compare_with_target(report, group, ACCEPT, UPSERT, Reach::AtLeast(0.25));
    Ok(())
}

/// Returns the positions accepted per second.
fn rate(session: &mut Client, contender: Contender, stream: &str) -> Result<f64> {
    let statement = session.prepare(contender.script)?;
    let started = Instant::now();
    let mut transaction = session.transaction()?;
    let mut accepted = 0;
    for first in (1..=POSITIONS).step_by(BATCH as usize) {
        let last = first + BATCH - 1;
        let row = transaction.query_one(&statement, &[&stream, &first, &last])?;
        accepted += row.get::<_, i64>(0);
    }
    transaction.commit()?;
    ensure!(accepted == POSITIONS, "{accepted} positions were accepted");
    Ok(POSITIONS as f64 / started.elapsed().as_secs_f64())
}
