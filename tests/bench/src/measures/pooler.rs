//! 10,000 clients call concurrently through a pooler. Measures how long they wait, and how much
//! their retries delay other clients. Commits are synchronous.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tokio::runtime::{Builder, Runtime};

use crate::pool::{CallResult, Debit, Pool};
use crate::report::Report;
use crate::server::{CALLER, Server};
use crate::{Bench, database};

const DATABASE: &str = "pooled";
const CLIENTS: usize = 10_000;
const POOL_SIZE: u32 = 16;
const WAIT_TIMEOUTS: [&str; 2] = ["100ms", "0"];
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
    for round in 0..bench.rounds.min(5) {
        clients.send_and_retry(round, report)?;
        for timeout in WAIT_TIMEOUTS {
            let seconds = clients.retry_a_held_key(timeout, round)?;
            let group = "1,000 debits among 9,000 retries of a key held for 3 s";
            report.sample(group, &format!("wait_timeout = {timeout}"), "s", seconds);
        }
    }
    drop(clients);
    database::drop(server, DATABASE)
}

impl Clients<'_> {
    /// Measures first calls and their retries.
    fn send_and_retry(&self, round: usize, report: &mut Report) -> Result<()> {
        self.configure("-1")?;
        let key = format!("round {round}");
        let first = self.send(&key, CLIENTS, |client| client)?;
        let again = self.send(&key, 0, |client| client)?;
        let mut pairs = first.iter().zip(&again);
        ensure!(
            pairs.all(|(a, b)| a.response == b.response),
            "a retry got another response"
        );
        for (name, results) in [("new debits", &first), ("replays", &again)] {
            report.sample("10,000 clients at once", name, "s", slowest(results));
        }
        Ok(())
    }

    /// 90% of the clients retry a key whose first call is slow. Returns the seconds until the rest have their
    /// responses.
    fn retry_a_held_key(&self, timeout: &str, round: usize) -> Result<f64> {
        self.configure(timeout)?;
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

    fn configure(&self, timeout: &str) -> Result<()> {
        let setting =
            format!("ALTER DATABASE {DATABASE} SET idempotency.wait_timeout = '{timeout}'");
        self.server.run(DATABASE, &setting)?;
        self.runtime.block_on(self.pool.resize(POOL_SIZE))?;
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
