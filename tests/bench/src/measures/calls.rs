//! Measures each action's calls per second in both editions, against hand-written SQL in the same rounds.

use anyhow::{Result, ensure};

use crate::actions::{
    ACCEPTANCE, ATTEMPT, AUDITED, Action, BARE, CONTROL, CPU_BOUND, CREDIT, DEBIT, DURABLE, LARGE,
    REPLAYED, RESERVATION, RUN_ONCE, SERIALIZABLE, UNPREPARED,
};
use crate::load::{Contender, Keys, Length, Load};
use crate::report::{Reach, Report, median};
use crate::server::{NEXT_TRANSACTION, OWNER};
use crate::{Bench, DATABASE, database, rounds, turns};

/// The database of reservations and attempts. Each benchmark creates it, because both use `idempotency_record`.
pub const REQUESTS: &str = "requests";
/// The number of scopes or accounts that have records in `REQUESTS` and `HOT`.
const SEEDED: u64 = 10_000;
/// The database of an action's variants and of the control. Shared tables would grow twice as fast as the others.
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

pub fn consume(bench: &Bench, report: &mut Report) -> Result<()> {
    with_effect(bench, report, &CREDIT)
}

pub fn accept(bench: &Bench, report: &mut Report) -> Result<()> {
    with_effect(bench, report, &ACCEPTANCE)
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
    compare(bench, report, action, CPU_BOUND, load)?;
    let action = action.without_variants();
    compare(bench, report, &action, DURABLE, load.synchronous())
}

fn without_effect(bench: &Bench, report: &mut Report, action: &Action) -> Result<()> {
    let load = bench.load(REQUESTS).synchronous();
    without_fsync(bench, || compare(bench, report, action, CPU_BOUND, load))?;
    // A new database has no writes left that `fsync = off` has kept from the disk.
    with_requests(bench, || compare(bench, report, action, DURABLE, load))
}

pub fn serializable(bench: &Bench, report: &mut Report) -> Result<()> {
    let mut measure = |action: Action, load: Load<'_>| {
        let action = action.without_variants();
        compare(bench, report, &action, SERIALIZABLE, load.serializable())
    };
    for action in [DEBIT, CREDIT, ACCEPTANCE, RUN_ONCE] {
        measure(action, bench.load(DATABASE))?;
    }
    without_fsync(bench, || {
        measure(RESERVATION, bench.load(REQUESTS).synchronous())
    })
}

/// A trigger on `account` makes the extension use SQL.
pub fn audited(bench: &Bench, report: &mut Report) -> Result<()> {
    const NAME: &str = "audited";
    let server = &bench.server;
    database::copy(server, DATABASE, NAME)?;
    let debit = DEBIT.without_variants();
    let result = server
        .run(NAME, include_str!("../../sql/audit.sql"))
        .and_then(|()| compare(bench, report, &debit, AUDITED, bench.load(NAME)));
    database::drop(server, NAME)?;
    result
}

pub fn large(bench: &Bench, report: &mut Report) -> Result<()> {
    let load = Load {
        response: &large_response(bench)?,
        ..bench.load(REQUESTS).synchronous()
    };
    without_fsync(bench, || compare(bench, report, &LARGE, CPU_BOUND, load))
}

fn large_response(bench: &Bench) -> Result<String> {
    let mut session = bench.server.session("postgres", OWNER)?;
    Ok(session.query_one(LARGE_RESPONSE, &[])?.get(0))
}

pub fn unprepared(bench: &Bench, report: &mut Report) -> Result<()> {
    let mut measure = |action: Action, load: Load<'_>| {
        let action = action.without_variants();
        let load = Load {
            prepared: false,
            ..load
        };
        compare(bench, report, &action, UNPREPARED, load)
    };
    for action in [DEBIT, RUN_ONCE] {
        measure(action, bench.load(DATABASE))?;
    }
    for action in [RESERVATION, ATTEMPT] {
        without_fsync(bench, || {
            measure(action, bench.load(REQUESTS).synchronous())
        })?;
    }
    Ok(())
}

/// A session's first reservation loads code and fills caches. Its time does not include connecting.
pub fn new_session(bench: &Bench, report: &mut Report) -> Result<()> {
    const SESSIONS_PER_ROUND: usize = 5;
    let load = Load {
        clients: 1,
        length: Length::Transactions(50),
        prepared: false,
        ..bench.load(REQUESTS).synchronous()
    };
    without_fsync(bench, || {
        bench.server.settle(REQUESTS)?;
        for _ in 0..bench.rounds * SESSIONS_PER_ROUND {
            for call in [
                RESERVATION.extension,
                RESERVATION.edition(),
                RESERVATION.baseline,
            ] {
                let times = load.latencies(&bench.server, call)?.between(0.0, f64::MAX);
                report.sample("a session's first reservation", call.name, "ms", times[0]);
                report.sample(
                    "its later reservations",
                    call.name,
                    "ms",
                    median(&times[1..]),
                );
            }
        }
        Ok(())
    })
}

pub fn replays(bench: &Bench, report: &mut Report) -> Result<()> {
    let mut measure = |action: Action, load: Load<'_>| {
        let action = action.without_variants();
        let load = Load {
            keys: Keys::Seeded,
            ..load
        };
        let transactions = || bench.server.number(load.database, NEXT_TRANSACTION);
        let before = transactions()?;
        compare(bench, report, &action, REPLAYED, load)?;
        // ANALYZE uses a transaction ID for each table, but a missing record would cost one per scope.
        let used = transactions()? - before;
        ensure!(used < 500, "{}: {used} retries wrote", action.name);
        Ok(())
    };
    measure(DEBIT, bench.load(DATABASE))?;
    measure(RUN_ONCE, bench.load(DATABASE))?;
    with_requests(bench, || {
        let load = Load {
            accounts: SEEDED,
            ..bench.load(REQUESTS)
        };
        measure(RESERVATION, load)?;
        measure(ATTEMPT, load)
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

pub fn with_requests(bench: &Bench, work: impl FnOnce() -> Result<()>) -> Result<()> {
    let server = &bench.server;
    database::create(server, REQUESTS, 0)?;
    let result = database::seed_requests(server, REQUESTS, SEEDED)
        .and_then(|()| database::add_edition(server, REQUESTS))
        .and_then(|()| work());
    database::drop(server, REQUESTS)?;
    result
}

/// Like `with_requests`. Attempts ignore `synchronous_commit = off`, so only `fsync` takes the disk out of both sides of
/// a comparison.
pub fn without_fsync(bench: &Bench, work: impl FnOnce() -> Result<()>) -> Result<()> {
    with_requests(bench, || bench.server.with_setting("fsync", "off", work))
}

/// Reports each contender's rate, the ratio of each call to each baseline, and the control.
fn compare(
    bench: &Bench,
    report: &mut Report,
    action: &Action,
    mode: &str,
    load: Load<'_>,
) -> Result<()> {
    let editions = [action.extension, action.edition()];
    let mut baselines = vec![action.baseline];
    if !load.prepared {
        baselines.extend(action.as_functions);
    }
    baselines.extend(action.same_guarantee);
    let control = Contender {
        name: CONTROL,
        ..action.baseline
    };
    let in_copy = Load {
        database: COPY,
        ..load
    };
    let mut contenders = vec![(control, in_copy)];
    contenders.extend(editions.iter().chain(&baselines).map(|it| (*it, load)));
    contenders.extend(action.variants.iter().map(|it| (*it, in_copy)));

    bench.server.settle(load.database)?;
    database::copy(&bench.server, load.database, COPY)?;
    let rounds = turns::rates(bench, &contenders);
    database::drop(&bench.server, COPY)?;

    let (rounds, group) = (rounds?, action.group(mode));
    rounds.tell(report, &group, "/s");
    rounds.compare(report, &group, control, action.baseline);
    for baseline in baselines {
        for call in editions.iter().chain(action.variants) {
            rounds.compare(report, &group, *call, baseline);
        }
    }
    Ok(())
}
