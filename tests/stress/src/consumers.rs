//! Consumers of one subscriber poll overlapping batches from a simulated broker, while their backends are terminated
//! and their connections dropped. The broker redelivers all unacknowledged messages, and some acknowledged ones.
//! Consumers acknowledge after the commit. Each valid message must be applied exactly once, invalid ones never, and
//! each log in order.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicI32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::Result;
use rand::rngs::StdRng;
use rand::seq::{IteratorRandom, SliceRandom};
use rand::{RngExt, SeedableRng};

use crate::counts::Counts;
use crate::mixed::{reap, wait_for_the_abandoned};
use crate::session::{Failure, Session, Target};

const CONSUMERS: usize = 12;
const MESSAGES: i64 = 3_000;
const MOST_OF_A_BATCH: usize = 60;
/// Batches are drawn from this many of the oldest unacknowledged messages, so that they overlap.
const WINDOW: usize = 150;
/// The effect always fails for messages whose number is a multiple of this.
const BAD: i64 = 37;
const STREAMS: i64 = 4;
const POSITIONS: i64 = 300;

const TABLES: &str = "
    CREATE TABLE taken (n bigint NOT NULL CHECK (n % 37 <> 0));
    CREATE TABLE taken_of_log (id bigint GENERATED ALWAYS AS IDENTITY, stream bigint NOT NULL, n bigint NOT NULL);
    CREATE FUNCTION take(message jsonb) RETURNS jsonb LANGUAGE sql AS
        'INSERT INTO taken VALUES ((message ->> ''n'')::bigint) RETURNING to_jsonb(n)';
    CREATE FUNCTION take(message_ids text[], messages jsonb[]) RETURNS void LANGUAGE sql AS
        'INSERT INTO taken SELECT (m ->> ''n'')::bigint FROM unnest(messages) AS m';";

/// A simulated broker, which holds the unacknowledged messages.
struct Broker(Mutex<BTreeSet<i64>>);

impl Broker {
    fn open(&self) -> std::sync::MutexGuard<'_, BTreeSet<i64>> {
        self.0
            .lock()
            .unwrap_or_else(|poisoned| poisoned.into_inner())
    }

    /// Returns a shuffled batch of the oldest unacknowledged messages, even if other consumers are processing them.
    /// Adds one random message, which may already be acknowledged.
    fn poll(&self, rng: &mut StdRng) -> Vec<i64> {
        let size = rng.random_range(1..=MOST_OF_A_BATCH);
        let mut batch = self.open().iter().copied().take(WINDOW).sample(rng, size);
        if !batch.is_empty() {
            batch.push(rng.random_range(1..=MESSAGES));
        }
        batch.shuffle(rng);
        batch
    }
}

struct Consumer {
    target: Target,
    pid: Arc<AtomicI32>,
    broker: Arc<Broker>,
    counts: Arc<Counts>,
    violations: Arc<Mutex<Vec<String>>>,
}

pub async fn run(target: &Target, seed: u64) -> Result<Vec<String>> {
    let control = Session::open(target).await?;
    control.batch(TABLES).await?;
    let broker = Arc::new(Broker(Mutex::new((1..=MESSAGES).collect())));
    let (counts, violations) = (Arc::new(Counts::default()), Arc::default());
    let pids: Vec<_> = (0..CONSUMERS)
        .map(|_| Arc::new(AtomicI32::new(0)))
        .collect();
    let consumers: Vec<_> = pids
        .iter()
        .zip(seed..)
        .map(|(pid, seed)| {
            let consumer = Consumer {
                target: target.clone(),
                pid: pid.clone(),
                broker: broker.clone(),
                counts: counts.clone(),
                violations: Arc::clone(&violations),
            };
            tokio::spawn(consumer.run(StdRng::seed_from_u64(seed)))
        })
        .collect();
    let is_over = Arc::new(AtomicBool::new(false));
    let reaper = tokio::spawn(reap(target.clone(), seed, pids, is_over.clone()));
    for consumer in consumers {
        consumer.await??;
    }
    is_over.store(true, Ordering::Relaxed);
    let ended = reaper.await??;
    counts.print();
    println!("  {ended:>7} backends ended by the reaper");
    wait_for_the_abandoned(&control).await?;
    let mut violations = std::mem::take(&mut *lock(&violations));
    violations.extend(check(&control).await?);
    Ok(violations)
}

/// Checks that each valid message and each log position was applied exactly once.
async fn check(control: &Session) -> Result<Vec<String>> {
    let good = MESSAGES - MESSAGES / BAD;
    let log = STREAMS * POSITIONS;
    let mut violations = Vec::new();
    for (what, query, wanted) in [
        ("messages applied", "SELECT count(*) FROM taken", good),
        ("different ones", "SELECT count(DISTINCT n) FROM taken", good),
        (
            "marks",
            "SELECT count(*) FROM accepted_message WHERE subscriber = 'consumers'",
            good,
        ),
        ("positions applied", "SELECT count(*) FROM taken_of_log", log),
        (
            "positions in their order",
            "SELECT count(*) FROM (SELECT n, row_number() OVER (PARTITION BY stream ORDER BY id) AS place FROM taken_of_log) AS t
              WHERE n = place",
            log,
        ),
    ] {
        let got = control.number(query).await?;
        println!("  {got:>7} {what}");
        if got != wanted {
            violations.push(format!("{got} {what}, and not {wanted}"));
        }
    }
    Ok(violations)
}

fn lock(violations: &Mutex<Vec<String>>) -> std::sync::MutexGuard<'_, Vec<String>> {
    violations
        .lock()
        .unwrap_or_else(|poisoned| poisoned.into_inner())
}

impl Consumer {
    /// Opens a session that uses a randomly chosen access path.
    async fn connect(&self, rng: &mut StdRng) -> Result<Session> {
        let session = Session::open(&self.target).await?;
        let access_path = ["auto", "spi"][rng.random_range(0..2)];
        session
            .batch(&format!("SET idempotency.table_access = '{access_path}'"))
            .await?;
        Ok(session)
    }

    async fn run(self, mut rng: StdRng) -> Result<()> {
        let mut session = None;
        let mut is_read = [false; STREAMS as usize];
        loop {
            let current = match session.take() {
                Some(session) => session,
                // The reaper may terminate a connection while it is being opened.
                None => match self.connect(&mut rng).await {
                    Ok(session) => session,
                    Err(_) => continue,
                },
            };
            self.pid.store(current.pid, Ordering::Relaxed);
            let stream = rng.random_range(0..STREAMS);
            let batch = self.broker.poll(&mut rng);
            let is_log = batch.is_empty() || rng.random_bool(0.2);
            if batch.is_empty() && is_read.iter().all(|is_read| *is_read) {
                self.pid.store(0, Ordering::Relaxed);
                return Ok(());
            }
            let vanishes = rng.random_bool(0.03);
            let patience = Duration::from_micros(rng.random_range(0..3000));
            let consumed = async {
                if is_log {
                    is_read[stream as usize] = read(&current, stream, &mut rng).await?;
                    return Ok(vec![]);
                }
                self.consume(&current, &batch, &mut rng).await
            };
            let consumed = if vanishes {
                let _ = tokio::time::timeout(patience, consumed).await;
                self.pid.store(0, Ordering::Relaxed);
                self.counts.add("connections dropped by the consumer");
                current.vanish();
                continue;
            } else {
                consumed.await
            };
            match consumed {
                Ok(done) => {
                    // Acknowledges only after the commit.
                    self.broker.open().retain(|n| !done.contains(n));
                    session = Some(current);
                }
                Err(Failure::Lost) => {
                    self.pid.store(0, Ordering::Relaxed);
                    self.counts.add("connections lost");
                }
                // Any other error is a violation, even a deadlock: batches lock their IDs in a fixed order.
                Err(failure) => {
                    lock(&self.violations).push(format!("a batch ended with {failure}"));
                    session = Some(current);
                }
            }
        }
    }

    /// Applies a batch through a randomly chosen function, and returns the messages to acknowledge.
    async fn consume(
        &self,
        session: &Session,
        batch: &[i64],
        rng: &mut StdRng,
    ) -> Result<Vec<i64>, Failure> {
        let choice = rng.random_range(0..4);
        let by_hand = choice >= 2;
        // Without consume_batch, one invalid message would fail the whole statement, so omit those.
        let batch: Vec<i64> = batch
            .iter()
            .copied()
            .filter(|n| !by_hand || n % BAD != 0)
            .collect();
        if batch.is_empty() {
            return Ok(vec![]);
        }
        let list = |text: fn(&i64) -> String| batch.iter().map(text).collect::<Vec<_>>().join(",");
        let ids = format!("ARRAY[{}]", list(|n| format!("'message-{n}'")));
        let messages = format!("ARRAY[{}]::jsonb[]", list(|n| format!("'{{\"n\": {n}}}'")));
        let on_error = ["continue", "stop"][rng.random_range(0..2)];
        let arguments = format!("'consumers', {ids}, {messages}");
        let statement = match choice {
            0 => format!("SELECT ordinality, verdict FROM consume_batch({arguments}, 'take(jsonb)', '{on_error}')"),
            1 => format!("SELECT ordinality, verdict FROM consume_batch({arguments}, 'take(text[],jsonb[])', '{on_error}')"),
            2 => format!(
                "WITH a AS MATERIALIZED (SELECT * FROM accept_messages({arguments})),
                      t AS (INSERT INTO taken SELECT substr(message_id, 9)::bigint FROM a WHERE verdict = 'accepted')
                 SELECT ordinality, verdict FROM a"
            ),
            _ => {
                let n = batch[0];
                format!(
                    "WITH a AS MATERIALIZED (SELECT accept_message('consumers', 'message-{n}', '{{\"n\": {n}}}') AS is_new),
                          t AS (INSERT INTO taken SELECT {n} FROM a WHERE is_new)
                     SELECT 1::bigint, CASE WHEN is_new THEN 'accepted' ELSE 'duplicate' END FROM a"
                )
            }
        };
        let mut done = Vec::new();
        for row in session.query(&statement).await? {
            let (ordinality, verdict): (i64, String) = (row.get(0), row.get(1));
            let n = batch[ordinality as usize - 1];
            self.counts.add(&format!("messages {verdict}"));
            let is_fit = match verdict.as_str() {
                "failed" => n % BAD == 0,
                "accepted" | "applied" | "duplicate" | "duplicate_in_batch" => n % BAD != 0,
                "not_reached" => continue,
                _ => false,
            };
            if !is_fit {
                lock(&self.violations).push(format!("message {n} was {verdict}"));
            }
            done.push(n);
        }
        Ok(done)
    }
}

/// Reads a log from its last accepted position, and returns whether the end was reached.
async fn read(session: &Session, stream: i64, rng: &mut StdRng) -> Result<bool, Failure> {
    let position = format!("SELECT coalesce(find_position('consumers', 'log/{stream}'), 0)");
    let from = session.number(&position).await? + 1;
    let to = (from + rng.random_range(0..20)).min(POSITIONS);
    session
        .batch(&format!(
            "DO $$ BEGIN FOR n IN {from}..{to} LOOP
                 INSERT INTO taken_of_log (stream, n)
                 SELECT {stream}, n WHERE accept_position('consumers', 'log/{stream}', n);
             END LOOP; END $$"
        ))
        .await?;
    Ok(to == POSITIONS)
}
