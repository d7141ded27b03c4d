//! Measures messages per second on one connection, by batch size. Compares accepting a batch with a hand-written
//! multi-row INSERT, and also measures batches that run an effect.

use std::error::Error;
use std::time::Instant;

use anyhow::Result;
use postgres::types::private::BytesMut;
use postgres::types::{IsNull, ToSql, Type};

use crate::load::Contender;
use crate::report::{Reach, Report};
use crate::rounds;
use crate::server::CALLER;
use crate::{Bench, DATABASE};

const UNIT: &str = "/s";
const SIZES: [usize; 4] = [1, 10, 100, 1000];
/// The number of messages per run, enough to take at least 0.1 seconds.
const MESSAGES: usize = 10_000;
/// The maximum number of calls per run, which limits runs with small batches.
const CALLS: usize = 1_000;

const fn contender(name: &'static str, script: &'static str) -> Contender {
    Contender {
        name,
        script,
        user: CALLER,
    }
}

const SINGLE: Contender = contender(
    "accept_message",
    "SELECT accept_message('bench', ($1::text[])[1], ($2::jsonb[])[1])",
);
const ACCEPT: Contender = contender(
    "accept_messages",
    "SELECT count(*) FROM accept_messages('bench', $1, $2) WHERE verdict = 'accepted'",
);
const INSERT: Contender = contender(
    "multi-row INSERT by hand",
    "INSERT INTO inbox.message (subscriber, message_id, message) \
     SELECT 'bench', m.* FROM unnest($1::text[], $2::jsonb[]) AS m ON CONFLICT DO NOTHING",
);
const CONSUME: Contender = contender(
    "consume_batch, effect for the set",
    "SELECT count(*) FROM consume_batch('bench', $1, $2, 'inbox.put(text[],jsonb[])') WHERE verdict = 'applied'",
);
const CONSUME_BY_HAND: Contender = contender(
    "one statement by hand",
    "WITH new AS (INSERT INTO inbox.message (subscriber, message_id, message) \
     SELECT 'bench', m.* FROM unnest($1::text[], $2::jsonb[]) AS m ON CONFLICT DO NOTHING RETURNING message_id, message) \
     INSERT INTO inbox.parcel_by_hand SELECT message_id, (message ->> 'grams')::int FROM new",
);
const CONSUME_EACH: Contender = contender(
    "consume_batch, effect for each",
    "SELECT count(*) FROM consume_batch('bench', $1, $2, 'inbox.put(jsonb)') WHERE verdict = 'applied'",
);

pub fn run(bench: &Bench, report: &mut Report) -> Result<()> {
    bench.server.settle(DATABASE)?;
    let mut single = Vec::new();
    for size in SIZES {
        let mut contenders = vec![ACCEPT, INSERT];
        if size == 1 {
            contenders.push(SINGLE);
        }
        if size >= 100 {
            contenders.extend([CONSUME, CONSUME_BY_HAND, CONSUME_EACH]);
        }
        let rates = rates(bench, &contenders, size)?;
        for contender in &contenders {
            let name = format!("{}, {size} a batch", contender.name);
            report.rate("messages", name, UNIT, rates.of(*contender).to_vec());
        }
        let reach = if size >= 100 {
            Reach::AtLeast(0.8)
        } else {
            Reach::Told
        };
        report.figure(
            format!("accept_messages / multi-row INSERT, {size} a batch"),
            reach,
            rates.ratios(ACCEPT, INSERT),
        );
        if size >= 100 {
            report.figure(
                format!("consume_batch / one statement by hand, {size} a batch"),
                reach,
                rates.ratios(CONSUME, CONSUME_BY_HAND),
            );
        }
        if size == 1 {
            single = rates.of(SINGLE).to_vec();
        }
        if size == 1000 {
            let batch = rates.of(ACCEPT).iter().zip(&single);
            report.figure(
                "a message of accept_messages, 1,000 a batch / accept_message",
                Reach::AtMost(0.33),
                batch.map(|(batch, single)| single / batch).collect(),
            );
        }
    }
    Ok(())
}

/// Measures messages per second, with one asynchronously committed transaction per call.
fn rates(bench: &Bench, contenders: &[Contender], size: usize) -> Result<rounds::Rounds> {
    let mut session = bench.server.session(DATABASE, CALLER)?;
    session.batch_execute("SET synchronous_commit = off")?;
    let mut prepared = Vec::new();
    for contender in contenders {
        prepared.push((contender.name, session.prepare(contender.script)?));
    }
    let calls = (MESSAGES / size).min(CALLS);
    let mut run = |contender: Contender, round: &str| -> Result<f64> {
        let batches: Vec<_> = (0..calls)
            .map(|call| batch(&format!("{}-{size}-{round}-{call}", contender.name), size))
            .collect();
        let statement = prepared
            .iter()
            .find(|(name, _)| *name == contender.name)
            .map(|(_, statement)| statement)
            .expect("a statement for each contender");
        let started = Instant::now();
        for (ids, messages) in &batches {
            session.execute(statement, &[ids, messages])?;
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
