//! Measures messages per second in batches, on one connection, in both editions and with hand-written SQL.

use std::error::Error;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use postgres::types::private::BytesMut;
use postgres::types::{IsNull, ToSql, Type};
use postgres::{Client, Statement};

use crate::actions::{EDITION, EXTENSION};
use crate::load::{Contender, contender};
use crate::report::Report;
use crate::rounds::Rounds;
use crate::{Bench, database};

const BATCH_SIZE: usize = 100;
const BATCHES_PER_ROUND: usize = 300;
/// Each comparison has a new database, so that its contenders' tables are equally large.
const DATABASE: &str = "batches";

// Each statement returns the number of new messages.
const ACCEPT: Contender = contender(
    EXTENSION,
    "SELECT count(*) FROM accept_messages('bench', $1, $2) WHERE verdict = 'accepted'",
);
const ACCEPT_WITH_TIMEOUT: Contender = contender(
    EXTENSION,
    "SELECT count(*) FROM accept_messages('bench', $1, $2, '2 s') WHERE verdict = 'accepted'",
);
const INSERT: Contender = contender(
    "multi-row INSERT",
    "WITH new AS (INSERT INTO by_hand.message SELECT 'bench', m.* FROM unnest($1::text[], $2::jsonb[]) AS m
                      ON CONFLICT DO NOTHING RETURNING message_id)
     SELECT count(*) FROM new",
);
const CONSUME: Contender = contender(
    EXTENSION,
    "SELECT count(*) FROM consume_batch('bench', $1, $2, 'inbox.put(text[],jsonb[])') WHERE verdict = 'applied'",
);
const CONSUME_BY_HAND: Contender = contender(
    "one statement",
    "WITH new AS (INSERT INTO by_hand.message SELECT 'bench', m.* FROM unnest($1::text[], $2::jsonb[]) AS m
                      ON CONFLICT DO NOTHING RETURNING message_id, message),
          put AS (INSERT INTO inbox.parcel_by_hand SELECT message_id, (message ->> 'grams')::int FROM new)
     SELECT count(*) FROM new",
);

struct Comparison {
    group: &'static str,
    baseline: Contender,
    calls: &'static [Contender],
    /// The number of messages in each batch that were new in the previous batch.
    duplicates: usize,
}

/// The SQL edition has no `consume_batch`.
const COMPARISONS: [Comparison; 4] = [
    Comparison {
        group: "accept_messages, 100 new",
        baseline: INSERT,
        calls: &[ACCEPT, ACCEPT.in_edition(EDITION)],
        duplicates: 0,
    },
    Comparison {
        group: "accept_messages, 100 new, with wait_timeout",
        baseline: INSERT,
        calls: &[ACCEPT_WITH_TIMEOUT, ACCEPT_WITH_TIMEOUT.in_edition(EDITION)],
        duplicates: 0,
    },
    Comparison {
        group: "accept_messages, 50 new and 50 duplicates",
        baseline: INSERT,
        calls: &[ACCEPT, ACCEPT.in_edition(EDITION)],
        duplicates: 50,
    },
    Comparison {
        group: "consume_batch, 100 new",
        baseline: CONSUME_BY_HAND,
        calls: &[CONSUME],
        duplicates: 0,
    },
];

pub fn run(bench: &Bench, report: &mut Report) -> Result<()> {
    for comparison in &COMPARISONS {
        database::create(&bench.server, DATABASE, 0)?;
        database::add_edition(&bench.server, DATABASE)?;
        bench.server.settle(DATABASE)?;
        let rates = rates(bench, comparison);
        database::drop(&bench.server, DATABASE)?;
        let rates = rates?;
        rates.tell(report, comparison.group, "/s");
        for call in comparison.calls {
            rates.compare(report, comparison.group, *call, comparison.baseline);
        }
    }
    Ok(())
}

struct Runner {
    contender: Contender,
    session: Client,
    statement: Statement,
    /// The time that its calls took in each round.
    spent: Vec<Duration>,
}

/// Sends each batch to every contender, in random order, as one asynchronously committed transaction. The first round
/// is not reported.
fn rates(bench: &Bench, comparison: &Comparison) -> Result<Rounds> {
    let mut runners = Vec::new();
    for &contender in [&comparison.baseline].into_iter().chain(comparison.calls) {
        let mut session = bench.server.session(DATABASE, contender.user)?;
        session.batch_execute("SET synchronous_commit = off")?;
        runners.push(Runner {
            contender,
            statement: session.prepare(contender.script)?,
            session,
            spent: vec![Duration::ZERO; bench.rounds + 1],
        });
    }
    let messages: Vec<Json> = (0..BATCH_SIZE)
        .map(|_| Json(r#"{"order": 1, "grams": 250}"#))
        .collect();
    let mut order: Vec<usize> = (0..runners.len()).collect();
    let mut ids: Vec<String> = Vec::new();
    for round in 0..=bench.rounds {
        for _ in 0..BATCHES_PER_ROUND {
            // Keeps the end of the previous batch.
            ids.drain(..ids.len().saturating_sub(comparison.duplicates));
            let new = BATCH_SIZE - ids.len();
            ids.resize_with(BATCH_SIZE, || format!("{:032x}", fastrand::u128(..)));
            fastrand::shuffle(&mut order);
            for &next in &order {
                let runner = &mut runners[next];
                let started = Instant::now();
                let row = runner
                    .session
                    .query_one(&runner.statement, &[&ids, &messages])?;
                runner.spent[round] += started.elapsed();
                let accepted: i64 = row.get(0);
                ensure!(accepted == new as i64, "{accepted} of {new} were accepted");
            }
        }
    }
    let rate = |spent: &Duration| (BATCHES_PER_ROUND * BATCH_SIZE) as f64 / spent.as_secs_f64();
    let rates = |runner: &Runner| runner.spent[1..].iter().map(rate).collect();
    Ok(Rounds(
        runners.iter().map(|it| (it.contender, rates(it))).collect(),
    ))
}

/// A jsonb parameter, held as text.
#[derive(Debug)]
struct Json(&'static str);

impl ToSql for Json {
    fn to_sql(&self, _: &Type, out: &mut BytesMut) -> Result<IsNull, Box<dyn Error + Sync + Send>> {
        // The binary format of jsonb is a version byte followed by the text.
        out.extend_from_slice(&[1]);
        out.extend_from_slice(self.0.as_bytes());
        Ok(IsNull::No)
    }

    fn accepts(kind: &Type) -> bool {
        *kind == Type::JSONB
    }

    postgres::types::to_sql_checked!();
}
