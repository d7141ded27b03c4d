//! Completers take over expired attempts while 16 workers run live ones. They must take over each expired attempt
//! exactly once, and never a live one.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::Result;
use tokio_postgres::{Client, Statement};

use crate::session::Target;

const WORKERS: usize = 16;
const COMPLETERS: usize = 2;
/// In each round, a worker completes one attempt and lets another expire.
const ROUNDS: usize = 30;
/// The number of attempts that have expired before the workers start.
const LEFT: usize = 100;

struct Worker {
    client: Client,
    begin: Statement,
    complete: Statement,
}

pub async fn run(target: &Target) -> Result<Vec<String>> {
    let control = target.connect().await?;
    control
        .batch_execute(&format!(
            "SELECT configure_operation('recovered:v1', '{{\"repeatable\": true}}');
             SELECT begin_attempt('s', 'recovered:v1', 'left ' || n, '{{}}', '1 microsecond')
               FROM generate_series(1, {LEFT}) AS n"
        ))
        .await?;
    let running = Arc::new(AtomicUsize::new(WORKERS));
    let mut tasks = Vec::new();
    for number in 0..WORKERS {
        let worker = Worker::new(target).await?;
        let running = running.clone();
        tasks.push(tokio::spawn(async move {
            let violations = worker.work(number).await;
            running.fetch_sub(1, Ordering::Release);
            violations
        }));
    }
    for _ in 0..COMPLETERS {
        let worker = Worker::new(target).await?;
        let running = running.clone();
        tasks.push(tokio::spawn(async move {
            worker.complete_others(&running).await
        }));
    }
    let mut violations = Vec::new();
    for task in tasks {
        violations.extend(task.await??);
    }
    let rows = control
        .query(
            "SELECT format('%s is %s, after: %s', r.request_key, r.state, string_agg(h.event, ', ' ORDER BY h.happened_at))
               FROM idempotency_record AS r JOIN idempotency_attempt_history AS h USING (scope, operation, request_key)
              WHERE operation = 'recovered:v1'
              GROUP BY r.request_key, r.state
             HAVING r.state <> 'completed'
                 OR string_agg(h.event, ', ' ORDER BY h.happened_at) <>
                    CASE WHEN r.request_key LIKE 'live %' THEN 'begun, completed' ELSE 'begun, taken_over, completed' END",
            &[],
        )
        .await?;
    violations.extend(rows.iter().map(|row| row.get::<_, String>(0)));
    println!(
        "  {:>7} attempts of the living, {} of the dead",
        WORKERS * ROUNDS,
        LEFT + WORKERS * ROUNDS
    );
    Ok(violations)
}

impl Worker {
    async fn new(target: &Target) -> Result<Self> {
        let client = target.connect().await?;
        Ok(Worker {
            begin: client
                .prepare(
                    "SELECT state, token::text FROM begin_attempt('s', 'recovered:v1', $1, '{}', $2::text::interval)",
                )
                .await?,
            complete: client
                .prepare("SELECT state FROM complete_attempt('s', 'recovered:v1', $1, $2::text::uuid, '1')")
                .await?,
            client,
        })
    }

    async fn work(&self, number: usize) -> Result<Vec<String>> {
        let mut violations = Vec::new();
        for round in 0..ROUNDS {
            let key = format!("live {number} {round}");
            let begun = (self.client)
                .query_one(&self.begin, &[&key, &"1 hour"])
                .await?;
            if begun.get::<_, &str>(0) != "acquired" {
                violations.push(format!("{key} is {}", begun.get::<_, &str>(0)));
                continue;
            }
            // Simulates a crashed worker: begins an attempt whose lease expires immediately, and never finishes it.
            let left = format!("left {number} {round}");
            (self.client)
                .query_one(&self.begin, &[&left, &"1 microsecond"])
                .await?;
            violations.extend(self.complete(&key, begun.get(1)).await);
        }
        Ok(violations)
    }

    async fn complete(&self, key: &str, token: &str) -> Option<String> {
        let completed = self.client.query_one(&self.complete, &[&key, &token]).await;
        match completed {
            Ok(_) => None,
            Err(error) => Some(format!("the owner of {key} was told {error:?}")),
        }
    }

    /// Claims and completes expired attempts until the workers have finished and none remain.
    async fn complete_others(&self, running: &AtomicUsize) -> Result<Vec<String>> {
        let mut violations = Vec::new();
        loop {
            let is_last = running.load(Ordering::Acquire) == 0;
            let claimed = (self.client)
                .query(
                    "SELECT request_key, token::text FROM claim_stale_attempts(5, 'recovered:v1', '1 hour')",
                    &[],
                )
                .await?;
            if claimed.is_empty() && is_last {
                return Ok(violations);
            }
            for attempt in claimed {
                let key: &str = attempt.get(0);
                if !key.starts_with("left ") {
                    violations.push(format!("{key} was taken from its owner"));
                }
                violations.extend(self.complete(key, attempt.get(1)).await);
            }
        }
    }
}
