//! 10,000 clients call concurrently through a pooler. Measures how many server connections they need, and how much
//! their retries delay other clients. Commits are synchronous.

use std::time::Duration;

use anyhow::{ensure, Context, Result};
use tokio::runtime::{Builder, Runtime};

use crate::pool::{CallResult, Debit, Pool};
use crate::report::{Reach, Report};
use crate::server::{Server, CALLER};
use crate::{database, Bench};

const DATABASE: &str = "pooled";
const CLIENTS: usize = 10_000;
const POOL_SIZES: [u32; 3] = [4, 16, 64];
const USUAL_POOL_SIZE: u32 = 16;
const WAIT_TIMEOUTS: [&str; 4] = ["-1", "2s", "100ms", "0"];
/// How long a slow first call holds its key.
const HELD: Duration = Duration::from_secs(3);
/// The account that clients use when they share a key.
const SHARED: i64 = 1;

struct Clients<'a> {
    server: &'a Server,
    pool: Pool,
    runtime: Runtime,
}

pub fn run(bench: &Bench, report: &mut Report) -> Result<()> {
    let Some(port) = bench.pooler else {
        report.skip("10,000 clients: they need PgBouncer 1.21 or later, and 12,000 open files");
        return Ok(());
    };
    let server = &bench.server;
    database::create(server, DATABASE, CLIENTS as u64)?;
    server.settle(DATABASE)?;
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let clients = Clients {
        server,
        pool: runtime.block_on(Pool::connect(port, DATABASE, CLIENTS))?,
        runtime,
    };
    let mut ratios = Vec::new();
    for round in 0..bench.rounds.min(5) {
        for size in POOL_SIZES {
            let ratio = clients.send_and_retry(size, round, report)?;
            if size == USUAL_POOL_SIZE {
                ratios.push(ratio);
            }
        }
        for timeout in WAIT_TIMEOUTS {
            let seconds = clients.retry_a_held_key(timeout, round)?;
            let group = "1,000 debits among 9,000 retries of a key held for 3 s";
            report.sample(group, &format!("wait_timeout = {timeout}"), "s", seconds);
        }
    }
    let name = "10,000 clients at once, time of their retries / of their first calls";
    report.figure(name, Reach::Told, ratios);
    drop(clients);
    database::drop(server, DATABASE)
}

impl Clients<'_> {
    /// Measures first calls, their retries, and one new key sent by all clients. Returns the ratio of the retries'
    /// duration to the first calls'.
    fn send_and_retry(&self, size: u32, round: usize, report: &mut Report) -> Result<f64> {
        self.configure(size, "-1")?;
        let key = format!("{size} connections, round {round}");
        let first = self.send(&key, CLIENTS, |client| client)?;
        let again = self.send(&key, 0, |client| client)?;
        let mut pairs = first.iter().zip(&again);
        ensure!(
            pairs.all(|(a, b)| a.response == b.response),
            "a retry got another response"
        );
        let shared = self.send(&format!("shared, {key}"), 1, |_| SHARED)?;
        for (group, results) in [
            ("10,000 new debits at once", &first),
            ("10,000 retries at once", &again),
            ("10,000 calls with one new key", &shared),
        ] {
            report.sample(group, &format!("{size} connections"), "s", slowest(results));
        }
        Ok(slowest(&again) / slowest(&first))
    }

    /// 90% of the clients retry a key whose first call is slow. Returns the seconds until the rest have their
    /// responses.
    fn retry_a_held_key(&self, timeout: &str, round: usize) -> Result<f64> {
        self.configure(USUAL_POOL_SIZE, timeout)?;
        let key = format!("held, {timeout}, round {round}");
        let mut holder = self.server.session(DATABASE, CALLER)?;
        holder.batch_execute("BEGIN")?;
        holder.execute("SELECT debit_once($1, $2, 1)", &[&SHARED, &key])?;
        let commit = std::thread::spawn(move || {
            std::thread::sleep(HELD);
            holder.batch_execute("COMMIT")
        });
        let account = |client| if client % 10 == 0 { client } else { SHARED };
        let mut results = self.send(&key, CLIENTS / 10 + 1, account)?;
        commit.join().ok().context("the holder ended early")??;
        results.retain(|result| result.account != SHARED);
        Ok(slowest(&results))
    }

    fn configure(&self, size: u32, timeout: &str) -> Result<()> {
        let setting =
            format!("ALTER DATABASE {DATABASE} SET idempotency.wait_timeout = '{timeout}'");
        self.server.run(DATABASE, &setting)?;
        self.runtime.block_on(self.pool.resize(size))?;
        // Warms up the pool, because the pooler opens server connections only when clients are waiting.
        self.send_unchecked("warming", |client| client).map(drop)
    }

    /// Returns the results sorted by account. Fails unless exactly `debits` debits ran, and each key got one response.
    fn send(&self, key: &str, debits: usize, account: fn(i64) -> i64) -> Result<Vec<CallResult>> {
        let total = || {
            self.server
                .number(DATABASE, "SELECT sum(balance)::bigint FROM account")
        };
        let before = total()?;
        let mut results = self.send_unchecked(key, account)?;
        let performed = before - total()?;
        ensure!(
            performed == debits as i64,
            "{performed} debits were performed, not {debits}"
        );
        results.sort_by_key(|result| result.account);
        let differ = |two: &[CallResult]| {
            two[0].account == two[1].account && two[0].response != two[1].response
        };
        ensure!(!results.windows(2).any(differ), "one key got two responses");
        Ok(results)
    }

    fn send_unchecked(&self, key: &str, account: fn(i64) -> i64) -> Result<Vec<CallResult>> {
        self.runtime.block_on(self.pool.send(|client| Debit {
            account: account(client),
            key: key.to_owned(),
        }))
    }
}

fn slowest(results: &[CallResult]) -> f64 {
    results
        .iter()
        .map(|result| result.seconds)
        .fold(0.0, f64::max)
}
