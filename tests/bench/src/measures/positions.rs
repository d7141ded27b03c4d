//! Measures accepting 100,000 positions of one stream in a single transaction.

use std::time::Instant;

use anyhow::Result;

use crate::report::{Reach, Report};
use crate::server::CALLER;
use crate::{Bench, DATABASE};

const POSITIONS: i64 = 100_000;
const BATCH: i64 = 1_000;

pub fn run(bench: &Bench, report: &mut Report) -> Result<()> {
    let mut session = bench.server.session(DATABASE, CALLER)?;
    let statement = session.prepare(
        "SELECT count(*) FILTER (WHERE verdict = 'accepted')
           FROM accept_positions('bench', $1, (SELECT array_agg(n) FROM generate_series($2::bigint, $3) AS n))",
    )?;
    let mut seconds = Vec::new();
    for round in 0..bench.rounds {
        let stream = format!("round {round}");
        let started = Instant::now();
        let mut transaction = session.transaction()?;
        let mut accepted = 0;
        for first in (1..=POSITIONS).step_by(BATCH as usize) {
            let last = first + BATCH - 1;
            let row = transaction.query_one(&statement, &[&stream, &first, &last])?;
            accepted += row.get::<_, i64>(0);
        }
        transaction.commit()?;
        seconds.push(started.elapsed().as_secs_f64());
        anyhow::ensure!(accepted == POSITIONS, "{accepted} positions were accepted");
    }
    report.figure_in(
        "s",
        "100,000 positions in one transaction, 1,000 a call",
        Reach::AtMost(1.0),
        seconds,
    );
    Ok(())
}
