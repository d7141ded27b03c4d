//! Measures messages per second on one connection, by batch size, in both editions and with hand-written SQL.

use std::collections::HashMap;
use std::error::Error;
use std::time::Instant;

use anyhow::{Context, Result};
use postgres::types::private::BytesMut;
use postgres::types::{IsNull, ToSql, Type};

use crate::load::{contender, Contender};
use crate::report::Report;
use crate::rounds;
use crate::{Bench, DATABASE};

const UNIT: &str = "/s";
/// The number of messages per run, enough to take at least 0.1 seconds.
const MESSAGES: usize = 30_000;
/// The maximum number of calls per run, which limits runs with small batches.
const CALLS: usize = 5_000;

const SINGLE: Contender = contender(
    "accept_message",
    "SELECT accept_message('bench', ($1::text[])[1], ($2::jsonb[])[1])",
);
const SINGLE_INSERT: Contender = contender(
    "INSERT",
    "INSERT INTO inbox.message (subscriber, message_id, message) \
     VALUES ('bench', ($1::text[])[1], ($2::jsonb[])[1]) ON CONFLICT DO NOTHING",
);
const ACCEPT: Contender = contender(
    "accept_messages",
    "SELECT count(*) FROM accept_messages('bench', $1, $2) WHERE verdict = 'accepted'",
);
const INSERT: Contender = contender(
    "multi-row INSERT",
    "INSERT INTO inbox.message (subscriber, message_id, message) \
     SELECT 'bench', m.* FROM unnest($1::text[], $2::jsonb[]) AS m ON CONFLICT DO NOTHING",
);
const CONSUME: Contender = contender(
    "consume_batch",
    "SELECT count(*) FROM consume_batch('bench', $1, $2, 'inbox.put(text[],jsonb[])') WHERE verdict = 'applied'",
);
const CONSUME_BY_HAND: Contender = contender(
    "one statement",
    "WITH new AS (INSERT INTO inbox.message (subscriber, message_id, message) \
     SELECT 'bench', m.* FROM unnest($1::text[], $2::jsonb[]) AS m ON CONFLICT DO NOTHING RETURNING message_id, message) \
     INSERT INTO inbox.parcel_by_hand SELECT message_id, (message ->> 'grams')::int FROM new",
);

/// The report's group, the batch size, the baseline and the calls. The SQL edition has no `consume_batch`.
const COMPARISONS: [(&str, usize, Contender, &[Contender]); 3] = [
    (
        "accepting one message",
        1,
        SINGLE_INSERT,
        &[SINGLE, SINGLE.in_edition("SQL edition")],
    ),
    (
        "accepting batches of 100",
        100,
        INSERT,
        &[ACCEPT, ACCEPT.in_edition("SQL edition")],
    ),
    ("consuming batches of 100", 100, CONSUME_BY_HAND, &[CONSUME]),
];

pub fn run(bench: &Bench, report: &mut Report) -> Result<()> {
    bench.server.settle(DATABASE)?;
    for (group, size, baseline, calls) in COMPARISONS {
        let rates = rates(bench, group, &[&[baseline], calls].concat(), size)?;
        rates.tell(report, group, UNIT);
        for call in calls {
            rates.compare(report, group, *call, baseline);
        }
    }
    Ok(())
}

/// Measures messages per second, with one asynchronously committed transaction per call.
fn rates(
    bench: &Bench,
    group: &str,
    contenders: &[Contender],
    size: usize,
) -> Result<rounds::Rounds> {
    let mut sessions = HashMap::new();
    for contender in contenders {
        let mut session = bench.server.session(DATABASE, contender.user)?;
        session.batch_execute("SET synchronous_commit = off")?;
        let statement = session.prepare(contender.script)?;
        sessions.insert(contender.name, (session, statement));
    }
    let calls = (MESSAGES / size).min(CALLS);
    let mut run = |contender: Contender, round: &str| -> Result<f64> {
        let batches: Vec<_> = (0..calls)
            .map(|call| batch(&format!("{group}-{round}-{call}"), size))
            .collect();
        let (session, statement) = sessions.get_mut(contender.name).context("no session")?;
        let started = Instant::now();
        for (ids, messages) in &batches {
            session.execute(&*statement, &[ids, messages])?;
        }
        Ok((calls * size) as f64 / started.elapsed().as_secs_f64())
    };
    for contender in contenders {
        run(*contender, "warming")?;
    }
    rounds::alternate(contenders, bench.rounds, |contender, round| {
        run(contender, &round.to_string())
    })
}

fn batch(prefix: &str, size: usize) -> (Vec<String>, Vec<Json>) {
    let id = |n| format!("{prefix}-{n}");
    let message = |n| Json(format!("{{\"order\": {n}, \"grams\": 250}}"));
    (
        (0..size).map(id).collect(),
        (0..size).map(message).collect(),
    )
}

/// A jsonb parameter, held as text.
#[derive(Debug)]
struct Json(String);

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
