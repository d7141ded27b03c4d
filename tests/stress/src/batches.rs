//! Sessions send overlapping batches, and single calls with the same keys, while credits change the balances. No call
//! may fail, not even with a deadlock. Each key must have one result and one effect, and the balances must add up.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use anyhow::{Context, Result};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::edition::Edition;
use crate::history::INSUFFICIENT;
use crate::session::{Failure, Session, Target};

const FIRST_ACCOUNT: u32 = 5001;
const ACCOUNTS: u32 = 8;
const BALANCE: i64 = 300;
const CREDIT: i64 = 40;
const CALLS: usize = 60;
/// The sessions draw their keys from one window, which advances by `STEP` keys with each call.
const WINDOW: u32 = 150;
const STEP: u32 = 3;

#[derive(Clone, Copy, Debug)]
enum Role {
    DebitBatch,
    DebitOnce,
    Credit,
    RunBatch,
    RunOnce,
}

/// Each role has this many sessions. Every other session uses the SQL access path.
const SESSIONS: [(Role, usize); 5] = [
    (Role::DebitBatch, 4),
    (Role::DebitOnce, 2),
    (Role::Credit, 1),
    (Role::RunBatch, 3),
    (Role::RunOnce, 2),
];

impl Role {
    /// Takes arrays of accounts, keys and amounts. Returns each item's key, verdict, response, and whether it is a replay.
    fn statement(self) -> String {
        let items = "SELECT request_key, verdict, response::text, replayed::text FROM";
        let outcome = "SELECT key, state, response::text, replayed::text FROM i,";
        let call = match self {
            Self::DebitBatch => format!("{items} debit_batch($1::int8[], $2::text[], $3::int8[])"),
            Self::DebitOnce => format!("{outcome} debit_request(id, key, amount)"),
            Self::Credit => format!(
                "SELECT FROM i WHERE consume_once('batches', gen_random_uuid(), id, {CREDIT}) IS NULL"
            ),
            Self::RunBatch => format!(
                "{items} run_batch($1::text[], 'use:v1', $2::text[], $3::jsonb[], 'use_all(text[], text[], jsonb[])')"
            ),
            Self::RunOnce => {
                format!(
                    "{outcome} run_once(id::text, 'use:v1', key, to_jsonb(amount), 'use_one(jsonb)')"
                )
            }
        };
        format!(
            "WITH i (id, key, amount) AS (SELECT * FROM unnest($1::int8[], $2::text[], $3::int8[])) {call}"
        )
    }

    fn is_debit(self) -> bool {
        matches!(self, Self::DebitBatch | Self::DebitOnce)
    }
}

/// What the sessions have seen of one key.
#[derive(Debug, Default)]
struct Seen {
    /// The verdicts and responses.
    results: BTreeSet<[Option<String>; 2]>,
    first_calls: usize,
}

fn amount(key: u32) -> i64 {
    1 + i64::from(key) * 7 % 40
}

pub async fn run(target: &Target, seed: u64) -> Result<Vec<String>> {
    let control = Session::open(target).await?;
    let accounts = format!("generate_series({FIRST_ACCOUNT}, {FIRST_ACCOUNT} + {ACCOUNTS} - 1)");
    control.batch(include_str!("batches.sql")).await?;
    control
        .batch(&format!(
            "INSERT INTO account SELECT {accounts}, {BALANCE}; INSERT INTO meter SELECT {accounts}, 0"
        ))
        .await?;
    let window = Arc::new(AtomicU32::new(0));
    let roles = SESSIONS.iter().flat_map(|&(role, count)| vec![role; count]);
    let mut sessions = Vec::new();
    for (number, role) in roles.enumerate() {
        let session = Session::open(target).await?;
        if number % 2 == 1 && target.edition == Edition::Extension {
            session.batch("SET idempotency.table_access = spi").await?;
        }
        let rng = StdRng::seed_from_u64(seed.wrapping_add(number as u64));
        sessions.push((role, tokio::spawn(send(session, role, rng, window.clone()))));
    }
    // The map's key says whether it is a debit's.
    let mut keys: BTreeMap<(bool, u32), Seen> = BTreeMap::new();
    for (role, session) in sessions {
        for [key, verdict, response, replayed] in
            session.await?.with_context(|| format!("{role:?}"))?
        {
            let key = key.unwrap_or_default().parse()?;
            let seen = keys.entry((role.is_debit(), key)).or_default();
            seen.results.insert([verdict, response]);
            seen.first_calls += usize::from(replayed.as_deref() == Some("false"));
        }
    }
    check(&control, &keys).await
}

async fn check(control: &Session, keys: &BTreeMap<(bool, u32), Seen>) -> Result<Vec<String>> {
    let (mut violations, mut debited, mut used, mut refused) = (Vec::new(), 0, 0, 0);
    for (&(is_debit, key), seen) in keys {
        let verdict = seen.results.first().and_then(|result| result[0].as_deref());
        match (is_debit, verdict, seen.results.len(), seen.first_calls) {
            (true, Some("completed"), 1, 1) => debited += amount(key),
            (true, Some("refused"), 1, 1) => refused += 1,
            (false, Some("completed"), 1, 1) => used += amount(key),
            _ => violations.push(format!("key {key} has not one result and effect: {seen:?}")),
        }
    }
    let sums = [
        (
            "account",
            "balance",
            i64::from(ACCOUNTS) * BALANCE + CALLS as i64 * CREDIT - debited,
        ),
        ("meter", "used", used),
    ];
    for (table, column, expected) in sums {
        let query = format!(
            "SELECT sum({column})::int8 FROM {table} WHERE account_id IN (SELECT account_id FROM meter)"
        );
        let sum = control.number(&query).await?;
        if sum != expected {
            violations.push(format!("{table} has {sum}, the results make {expected}"));
        }
    }
    if refused == 0 {
        violations.push("no debit was refused: the test tests nothing".to_owned());
    }
    println!("  {:>7} keys, of which {refused} were refused", keys.len());
    Ok(violations)
}

/// Sends one session's calls, and returns their rows.
async fn send(
    session: Session,
    role: Role,
    mut rng: StdRng,
    window: Arc<AtomicU32>,
) -> Result<Vec<[Option<String>; 4]>> {
    let mut results = Vec::new();
    for _ in 0..CALLS {
        let first = window.fetch_add(STEP, Ordering::Relaxed);
        let size = match role {
            Role::DebitBatch | Role::RunBatch => [3, 60][rng.random_range(0..2)],
            _ => 1,
        };
        let keys: Vec<u32> = (0..size)
            .map(|_| first + rng.random_range(0..WINDOW))
            .collect();
        let array = |element: fn(u32) -> i64| {
            let elements: Vec<_> = keys.iter().map(|&key| element(key).to_string()).collect();
            Some(format!("{{{}}}", elements.join(",")))
        };
        let accounts = array(|key| (FIRST_ACCOUNT + key % ACCOUNTS).into());
        let arguments = [accounts, array(i64::from), array(amount)];
        match session.send(&role.statement(), &arguments).await {
            Ok(rows) => results.extend(
                rows.into_iter()
                    .filter_map(|row| <[_; 4]>::try_from(row).ok()),
            ),
            Err(Failure::Rejected(rejection))
                if rejection.is(INSUFFICIENT) && matches!(role, Role::DebitOnce) => {}
            Err(failure) => return Err(failure.into()),
        }
    }
    Ok(results)
}
