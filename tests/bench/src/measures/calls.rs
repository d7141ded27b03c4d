//! Measures each action's calls per second in both editions, against hand-written SQL in the same rounds.

use anyhow::{ensure, Result};

use crate::actions::{
    Action, ATTEMPT, BARE, CPU_BOUND, DEBIT, DURABLE, REPLAYED, RESERVATION, RUN_FUNCTION,
    RUN_ONCE, STORED_RESPONSE,
};
use crate::load::{Contender, Keys, Load};
use crate::report::{Reach, Report};
use crate::rounds::{self, Rounds};
use crate::server::{NEXT_TRANSACTION, OWNER};
use crate::{database, Bench, DATABASE};

/// The database of reservations and attempts. Each benchmark creates it, because both use `idempotency_record`.
const REQUESTS: &str = "requests";
/// The number of scopes or accounts that have records in `REQUESTS` and `HOT`.
const SEEDED: u64 = 10_000;
/// The database of an action's variants. Sharing tables would grow them twice as fast as the baseline's.
const COPY: &str = "variants";
const HOT: &str = "hot";
/// The number of clients that contend for the hot account.
const CROWD: u64 = 32;

/// A JSON body of 16 kB, as the HTTP packages store it.
const LARGE_RESPONSE: &str = r#"
    SELECT jsonb_build_object('version', 1, 'headers', '["content-type: application/json"]'::jsonb,
                              'body', translate(encode(convert_to(jsonb_agg(item)::text, 'UTF8'), 'base64'), E'\n', ''))::text
      FROM (SELECT n AS id, md5(n::text)::uuid AS sku, 'lamp' AS name, '19.99' AS price
              FROM generate_series(1, 172) AS n) AS item"#;

pub fn debit(bench: &Bench, report: &mut Report) -> Result<()> {
    with_effect(bench, report, &DEBIT)
}

pub fn run_once(bench: &Bench, report: &mut Report) -> Result<()> {
    with_effect(bench, report, &RUN_ONCE)
}

pub fn reserve(bench: &Bench, report: &mut Report) -> Result<()> {
    without_effect(bench, report, &RESERVATION)
}

pub fn attempts(bench: &Bench, report: &mut Report) -> Result<()> {
    without_effect(bench, report, &ATTEMPT)
}

fn with_effect(bench: &Bench, report: &mut Report, action: &Action) -> Result<()> {
    let load = bench.load(DATABASE);
    first_calls(bench, report, action, CPU_BOUND, load)?;
    let action = Action {
        variants: &[],
        ..*action
    };
    first_calls(bench, report, &action, DURABLE, load.synchronous())
}

/// Attempts ignore `synchronous_commit = off`, so only `fsync` takes the disk out of both sides of a comparison.
fn without_effect(bench: &Bench, report: &mut Report, action: &Action) -> Result<()> {
    let load = bench.load(REQUESTS).synchronous();
    with_requests(bench, || {
        bench.server.with_setting("fsync", "off", || {
            first_calls(bench, report, action, CPU_BOUND, load)
        })
    })?;
    // A new database has no writes left that `fsync = off` has kept from the disk.
    with_requests(bench, || first_calls(bench, report, action, DURABLE, load))
}

pub fn large(bench: &Bench, report: &mut Report) -> Result<()> {
    let mut session = bench.server.session("postgres", OWNER)?;
    let response: String = session.query_one(LARGE_RESPONSE, &[])?.get(0);
    let load = Load {
        response: &response,
        ..bench.load(REQUESTS).synchronous()
    };
    let action = Action {
        name: "reservation with a 16 kB response",
        other_baselines: &[],
        ..RESERVATION
    };
    with_requests(bench, || {
        bench.server.with_setting("fsync", "off", || {
            first_calls(bench, report, &action, CPU_BOUND, load)
        })
    })
}

pub fn replays(bench: &Bench, report: &mut Report) -> Result<()> {
    let mut measure = |action: Action, other_baselines, load: Load<'_>| {
        let action = Action {
            variants: &[],
            other_baselines,
            ..action
        };
        let load = Load {
            keys: Keys::Seeded,
            ..load
        };
        let transactions = || bench.server.number(load.database, NEXT_TRANSACTION);
        let before = transactions()?;
        compare(bench, report, &action, REPLAYED, load)?;
        // Autovacuum can use a few transaction IDs, but a missing record would cost one per scope.
        let used = transactions()? - before;
        ensure!(used < 100, "{}: {used} retries wrote", action.name);
        Ok(())
    };
    bench.server.settle(DATABASE)?;
    measure(DEBIT, &[STORED_RESPONSE], bench.load(DATABASE))?;
    measure(RUN_ONCE, &[RUN_FUNCTION], bench.load(DATABASE))?;
    with_requests(bench, || {
        let load = Load {
            accounts: SEEDED,
            ..bench.load(REQUESTS)
        };
        bench.server.settle(REQUESTS)?;
        measure(RESERVATION, &[], load)?;
        measure(ATTEMPT, &[], load)
    })
}

/// The target is relative to a correct debit. A bare UPDATE neither looks up nor inserts a key, so no debit reaches its
/// rate while the clients compete for processors as well as for the row lock.
pub fn hot(bench: &Bench, report: &mut Report) -> Result<()> {
    // The rate depends on the free space in the account's page, which earlier benchmarks would have made unequal.
    database::create(&bench.server, HOT, SEEDED)?;
    database::seed(&bench.server, HOT, SEEDED)?;
    bench.server.settle(HOT)?;
    let load = Load {
        clients: CROWD,
        accounts: 1,
        ..bench.load(HOT)
    };
    let (call, baseline) = (DEBIT.extension, DEBIT.baseline);
    let rounds = rounds::rates(&bench.server, load, &[BARE, call, baseline], bench.rounds)?;
    let group = format!("one hot account, {CROWD} clients");
    rounds.tell(report, &group, "/s");
    rounds.compare_with_target(report, &group, call, baseline, Reach::AtLeast(1.0));
    rounds.compare(report, &group, call, BARE);
    rounds.compare(report, &group, baseline, BARE);
    database::drop(&bench.server, HOT)
}

fn with_requests(bench: &Bench, work: impl FnOnce() -> Result<()>) -> Result<()> {
    let server = &bench.server;
    database::create(server, REQUESTS, 0)?;
    let result = database::seed_requests(server, REQUESTS, SEEDED)
        .and_then(|()| database::add_edition(server, REQUESTS))
        .and_then(|()| work());
    database::drop(server, REQUESTS)?;
    result
}

fn first_calls(
    bench: &Bench,
    report: &mut Report,
    action: &Action,
    mode: &str,
    load: Load<'_>,
) -> Result<()> {
    bench.server.settle(load.database)?;
    if action.variants.is_empty() {
        return compare(bench, report, action, mode, load);
    }
    database::copy(&bench.server, load.database, COPY)?;
    let result = compare(bench, report, action, mode, load);
    database::drop(&bench.server, COPY)?;
    result
}

/// Reports each contender's rate, and the ratio of each call to each baseline.
fn compare(
    bench: &Bench,
    report: &mut Report,
    action: &Action,
    mode: &str,
    load: Load<'_>,
) -> Result<()> {
    let rounds = rates(bench, action, load)?;
    let group = action.group(mode);
    rounds.tell(report, &group, "/s");
    for baseline in [&[action.baseline], action.other_baselines].concat() {
        for call in [&[action.extension, action.edition()], action.variants].concat() {
            rounds.compare(report, &group, call, baseline);
        }
    }
    Ok(())
}

fn rates(bench: &Bench, action: &Action, load: Load<'_>) -> Result<Rounds> {
    // The baseline runs between the editions, so that each ratio has similar background load on both sides.
    let main = [action.extension, action.baseline, action.edition()];
    let contenders: Vec<Contender> = [action.other_baselines, &main, action.variants].concat();
    rounds::rates_at(&contenders, bench.rounds, |contender| {
        let is_variant = action.variants.iter().any(|it| it.name == contender.name);
        let database = if is_variant { COPY } else { load.database };
        (&bench.server, Load { database, ..load })
    })
}
