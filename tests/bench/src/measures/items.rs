//! Measures `debit_batch` and `run_batch` by the server's CPU time, against hand-written SQL. 5% of the items are
//! declined, and each batch is delivered twice.

use std::thread;

use anyhow::{Context, Result, anyhow, ensure};
use postgres::{Client, Statement};

use crate::actions::{EDITION, EXTENSION};
use crate::load::{Contender, contender};
use crate::report::{Reach, Report};
use crate::rounds::Rounds;
use crate::server::SPI_CALLER;
use crate::{Bench, database};

const SIZES: [usize; 4] = [10, 100, 1000, 10_000];
/// Each consumer sends this many items in a round, or one batch if that is larger.
const ITEMS_PER_ROUND: usize = 4000;
const TEMPLATE: &str = "items";

// A contender's script is a function of accounts, keys and amounts.
const DEBIT: Contender = contender(EXTENSION, "debit_batch");
const DEBIT_BY_SQL: Contender = Contender {
    name: "extension without direct access",
    user: SPI_CALLER,
    ..DEBIT
};
const BILL: Contender = contender(EXTENSION, "items.bill_with_run_batch");
/// It returns no results, and has no redelivery.
const BARE: Contender = contender("bare INSERT", "items.bare_insert");
/// The name for the faster of a job's baselines in each round.
const BY_HAND: Contender = contender("hand-written", "");

struct Job {
    name: &'static str,
    baselines: &'static [Contender],
    calls: &'static [Contender],
    /// The numbers of accounts and of consumers.
    loads: &'static [(i64, usize)],
}

const JOBS: [Job; 2] = [
    Job {
        name: "debit_batch",
        baselines: &[
            contender("with lookups", "items.debit_with_lookups"),
            contender("without lookups", "items.debit_without_lookups"),
        ],
        calls: &[DEBIT, DEBIT_BY_SQL, DEBIT.in_edition(EDITION), BARE],
        loads: &[(1, 1), (100, 1), (100, 4), (10_000, 1)],
    },
    Job {
        name: "run_batch",
        baselines: &[contender("effect first", "items.bill_by_hand")],
        calls: &[BILL, BILL.in_edition(EDITION)],
        loads: &[(100, 1), (100, 4)],
    },
];

pub fn run(bench: &Bench, report: &mut Report) -> Result<()> {
    database::create(&bench.server, TEMPLATE, 10_000)?;
    database::add_edition(&bench.server, TEMPLATE)?;
    bench
        .server
        .run(TEMPLATE, include_str!("../../sql/items.sql"))?;
    bench.server.settle(TEMPLATE)?;
    for job in &JOBS {
        for (&(accounts, consumers), size) in
            job.loads.iter().flat_map(|it| SIZES.map(|size| (it, size)))
        {
            let load = format!("{size} items, {accounts} accounts, {consumers} consumers");
            let [first, again] = rates(bench, job, accounts, consumers, size)?;
            compare(report, job, &format!("{}, {load}", job.name), first);
            compare(report, job, &format!("{} again, {load}", job.name), again);
        }
    }
    database::drop(&bench.server, TEMPLATE)
}

fn compare(report: &mut Report, job: &Job, group: &str, mut rates: Rounds) {
    rates.0.retain(|(_, samples)| !samples.is_empty());
    rates.tell(report, group, "/CPU s");
    let fastest = |round| {
        let baselines = job.baselines.iter().map(|&it| rates.of(it)[round]);
        baselines.fold(0.0, f64::max)
    };
    let by_hand = (0..rates.of(job.calls[0]).len()).map(fastest).collect();
    rates.0.push((BY_HAND, by_hand));
    for &call in job.calls.iter().filter(|it| it.name != BARE.name) {
        rates.compare(report, group, call, BY_HAND);
    }
    if !rates.of(BARE).is_empty() {
        let name = format!("{group}: time of the extension / {}", BARE.name);
        report.figure(name, Reach::Told, rates.ratios(BARE, DEBIT));
    }
}

/// Returns the items per CPU second of first calls and of redeliveries. Each contender has a separate database. They
/// take turns in random order, and the first round is not reported.
fn rates(
    bench: &Bench,
    job: &Job,
    accounts: i64,
    consumers: usize,
    size: usize,
) -> Result<[Rounds; 2]> {
    let contenders = [job.baselines, job.calls].concat();
    let name = |n: usize| format!("{TEMPLATE}_{n}");
    let mut teams = Vec::new();
    for (n, &contender) in contenders.iter().enumerate() {
        database::copy(&bench.server, TEMPLATE, &name(n))?;
        let connect = |_| Consumer::connect(bench, &name(n), contender);
        teams.push((0..consumers).map(connect).collect::<Result<Vec<_>>>()?);
    }
    let mut rates =
        [(); 2].map(|()| Rounds(contenders.iter().map(|&it| (it, Vec::new())).collect()));
    let mut order: Vec<usize> = (0..contenders.len()).collect();
    for round in 0..=bench.rounds {
        let batches = || (0..ITEMS_PER_ROUND.div_ceil(size)).map(|_| Batch::random(size, accounts));
        let work: Vec<Vec<Batch>> = (0..consumers).map(|_| batches().collect()).collect();
        let items = (consumers * work[0].len() * size) as f64;
        fastrand::shuffle(&mut order);
        for &n in &order {
            let deliveries = if contenders[n].name == BARE.name {
                1
            } else {
                2
            };
            for (delivery, rates) in rates.iter_mut().enumerate().take(deliveries) {
                let seconds = deliver(&mut teams[n], &work, delivery > 0)?;
                rates.0[n].1.extend((round > 0).then_some(items / seconds));
            }
        }
    }
    drop(teams);
    (0..contenders.len()).try_for_each(|n| database::drop(&bench.server, &name(n)))?;
    Ok(rates)
}

/// Lets the consumers send their batches concurrently, and returns their backends' CPU time in seconds.
fn deliver(team: &mut [Consumer], work: &[Vec<Batch>], is_redelivery: bool) -> Result<f64> {
    thread::scope(|scope| {
        let threads: Vec<_> = (team.iter_mut().zip(work))
            .map(|(consumer, batches)| scope.spawn(move || consumer.send(batches, is_redelivery)))
            .collect();
        (threads.into_iter())
            .map(|thread| {
                thread
                    .join()
                    .map_err(|_| anyhow!("a consumer has panicked"))?
            })
            .sum()
    })
}

struct Batch {
    accounts: Vec<i64>,
    keys: Vec<String>,
    amounts: Vec<i64>,
}

impl Batch {
    fn random(size: usize, accounts: i64) -> Self {
        let amount = |_| match fastrand::u8(..100) {
            ..5 => i64::MAX,
            _ => fastrand::i64(1..1000),
        };
        Batch {
            accounts: (0..size).map(|_| fastrand::i64(1..=accounts)).collect(),
            keys: (0..size)
                .map(|_| format!("{:032x}", fastrand::u128(..)))
                .collect(),
            amounts: (0..size).map(amount).collect(),
        }
    }
}

struct Consumer {
    session: Client,
    statement: Statement,
    pid: i32,
}

impl Consumer {
    fn connect(bench: &Bench, database: &str, contender: Contender) -> Result<Self> {
        let mut session = bench.server.session(database, contender.user)?;
        session.batch_execute("SET synchronous_commit = off; SET jit = off")?;
        let columns = match contender.name == BARE.name {
            true => "",
            false => "replayed, ordinality, verdict, response",
        };
        Ok(Consumer {
            statement: session.prepare(&format!(
                "SELECT {columns} FROM {}($1, $2, $3)",
                contender.script
            ))?,
            pid: session.query_one("SELECT pg_backend_pid()", &[])?.get(0),
            session,
        })
    }

    /// Sends each batch as one transaction, and returns the backend's CPU time in seconds.
    fn send(&mut self, batches: &[Batch], is_redelivery: bool) -> Result<f64> {
        let before = self.cpu_seconds()?;
        for batch in batches {
            let rows = (self.session).query(
                &self.statement,
                &[&batch.accounts, &batch.keys, &batch.amounts],
            )?;
            if !self.statement.columns().is_empty() {
                let expected = rows
                    .iter()
                    .filter(|row| row.get::<_, bool>(0) == is_redelivery);
                ensure!(
                    expected.count() == batch.keys.len(),
                    "an item has a wrong result"
                );
            }
        }
        Ok(self.cpu_seconds()? - before)
    }

    fn cpu_seconds(&mut self) -> Result<f64> {
        // The kernel has accounted for the last statement once the backend has slept.
        self.session.batch_execute("")?;
        let statistics = std::fs::read_to_string(format!("/proc/{}/schedstat", self.pid))?;
        let nanoseconds = statistics.split(' ').next().context("no CPU time")?;
        Ok(nanoseconds.parse::<f64>()? / 1e9)
    }
}
