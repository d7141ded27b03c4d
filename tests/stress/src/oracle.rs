//! The final checks of a run. Queries every key once more, checks its history against the model, and checks the
//! balances against the records.

use std::collections::BTreeMap;

use anyhow::Result;

use crate::attempts::Act;
use crate::call::{Call, Function, Identity, Kind};
use crate::counts::Counts;
use crate::edition::Edition;
use crate::history::{Event, Fate, History, Violation};
use crate::session::{Failure, Session};
use crate::stream::Reading;
use crate::work::Work;

pub const KEYS: &str = "keys checked";
pub const DOUBLE_EFFECTS: &str = "double effects";
pub const LOST_RECORDS: &str = "lost records";
/// The maximum number of violations to report, shortest first.
const MAX_REPORTED: usize = 20;
/// The client number under which the final calls appear in the history.
const LAST: usize = 999;

struct Record {
    account: i64,
    amount: i64,
    /// The number of rows that the effect inserted, or `None` if the effect only changes the balance.
    effects: Option<i64>,
    /// False for a stored refusal or an abandoned key.
    is_paid: bool,
    state: String,
}

/// Returns each movement's identity, account, amount, number of effects, whether it was paid, and state.
const RECORDS: &str = "
    WITH effects AS (SELECT kind, owner, key, min(account_id) AS account, min(amount) AS amount, count(*) AS n, bool_and(is_paid) AS is_paid
                       FROM effect GROUP BY 1, 2, 3),
         keys AS (SELECT k.kind, scope AS owner, request_key AS key, state, request ->> 'amount' AS amount,
                         coalesce(request ->> 'account', request ->> 'account_id', CASE k.kind WHEN 'Debit' THEN scope END) AS account
                    FROM idempotency_keys
                    JOIN (VALUES ('debit:v1', 'Debit'), ('consume:v1', 'Credit'), ('deposit:v1', 'Deposit'), ('accept:v1', 'Delivery')) AS k (operation, kind)
                   USING (operation)
                   WHERE scope LIKE 'owner-%' OR k.kind = 'Debit' AND length(scope) < 4)
    SELECT kind, owner, key, coalesce(k.account::bigint, e.account, 0), coalesce(k.amount::bigint, e.amount, 0),
           CASE WHEN kind IN ('Deposit', 'Delivery') THEN coalesce(e.n, 0) END,
           coalesce(is_paid, true) AND state IS DISTINCT FROM 'abandoned', coalesce(state, 'missing')
      FROM keys AS k FULL JOIN effects AS e USING (kind, owner, key)";

pub async fn check(
    session: &Session,
    accounts: &[(i64, i64)],
    history: &History,
    counts: &Counts,
    is_purged: bool,
    edition: Edition,
) -> Result<Vec<String>> {
    let records = records(session).await?;
    let mut violations = history.violations();
    violations.extend(balances(session, accounts, &records).await?);
    for (identity, record) in &records {
        violations.extend(hold(identity, record, history, counts));
    }
    let identities = history.identities();
    for identity in &identities {
        if let Some(record) = records
            .get(identity)
            .filter(|record| record.state != "missing")
        {
            ask(session, history, Work::Movement(retry(identity, record))).await?;
        }
        for work in last(identity) {
            ask(session, history, work).await?;
        }
    }
    let (broken, undecided) = history.check(is_purged);
    for violation in &broken {
        classify(violation, counts);
        violations.push(history.describe(violation));
    }
    // Ignores the _ccnew and _ccold indexes of an interrupted REINDEX CONCURRENTLY, which are correctly reported.
    let verified = r"SELECT concat_ws(': ', table_name, problem, rows) FROM verify_idempotency() WHERE problem !~ '_cc(new|old)\d*\y'";
    if edition == Edition::Extension {
        for problem in session.send(verified, &[]).await? {
            violations.push(format!("verify_idempotency: {problem:?}"));
        }
    }
    // The retries above must not have changed any balance.
    violations.extend(balances(session, accounts, &records).await?);
    violations.sort_by_key(|text| text.lines().count());
    violations.truncate(MAX_REPORTED);
    counts.add_many(KEYS, identities.len() as u64);
    if undecided > 0 {
        counts.add_many("keys with too many orders to check", undecided);
    }
    Ok(violations)
}

/// Returns the calls that read a key's final state.
fn last(identity: &Identity) -> Vec<Work> {
    match identity.kind {
        Kind::Attempt => Act::last(identity).map(Work::Attempt).to_vec(),
        Kind::Stream => vec![Work::Stream(Reading::find(identity))],
        _ => vec![Work::Movement(Call {
            identity: identity.clone(),
            account: 0,
            amount: 0,
            function: Function::Find,
        })],
    }
}

fn retry(identity: &Identity, record: &Record) -> Call {
    Call {
        identity: identity.clone(),
        account: record.account,
        amount: record.amount.max(1),
        function: match identity.kind {
            Kind::Debit => Function::DebitRequest,
            Kind::Credit => Function::ConsumeOnce,
            Kind::Deposit => Function::RunOnce,
            _ => Function::AcceptMessage,
        },
    }
}

async fn ask(session: &Session, history: &History, work: Work) -> Result<()> {
    let event = history.begin(LAST, &work);
    let (outcome, fate) = match work.send(session).await {
        Ok(rows) => (Ok(rows), Fate::Committed),
        Err(Failure::Rejected(rejection)) => (Err(rejection), Fate::Undone),
        Err(failure) => return Err(failure.into()),
    };
    history.add(Event {
        outcome: Some(outcome),
        ended: history.now(),
        fate,
        ..event
    });
    Ok(())
}

fn classify(violation: &Violation, counts: &Counts) {
    let performed = violation
        .events
        .iter()
        .filter(|event| event.has_performed());
    match performed.count() {
        0 => counts.add("other wrong answers"),
        1 => counts.add(LOST_RECORDS),
        _ => counts.add(DOUBLE_EFFECTS),
    }
}

/// Checks that each balance equals the initial balance, minus the recorded debits, plus the recorded credits.
async fn balances(
    session: &Session,
    accounts: &[(i64, i64)],
    records: &BTreeMap<Identity, Record>,
) -> Result<Vec<String>> {
    let mut violations = Vec::new();
    for &(account, initial) in accounts {
        let moved: i64 = records
            .iter()
            .filter(|(_, record)| record.account == account && record.is_paid)
            .map(|(identity, record)| match identity.kind {
                Kind::Debit => -record.amount,
                _ => record.amount,
            })
            .sum();
        let balance = session
            .number(&format!(
                "SELECT balance FROM account WHERE account_id = {account}"
            ))
            .await?;
        if balance != initial + moved {
            violations.push(format!(
                "account {account} holds {balance}, its records make {}",
                initial + moved
            ));
        }
        if balance < 0 {
            violations.push(format!("account {account} is below zero: {balance}"));
        }
    }
    Ok(violations)
}

/// Checks that a record's effect ran exactly once (never, if abandoned), and that an effect has a record.
fn hold(
    identity: &Identity,
    record: &Record,
    history: &History,
    counts: &Counts,
) -> Option<String> {
    let is_performed = match record.state.as_str() {
        "abandoned" => false,
        // A tombstone does not show whether the key was performed or abandoned.
        "gone" => record.effects != Some(0) || history.has_performed(identity),
        _ => true,
    };
    let wanted = i64::from(is_performed);
    let effects = record.effects.unwrap_or(wanted);
    if effects == wanted && record.state != "missing" {
        return None;
    }
    counts.add(if effects > 1 {
        DOUBLE_EFFECTS
    } else {
        LOST_RECORDS
    });
    Some(format!(
        "{identity:?} is {} and had its effect {effects} times",
        record.state
    ))
}

async fn records(session: &Session) -> Result<BTreeMap<Identity, Record>> {
    let mut records = BTreeMap::new();
    for row in session.query(RECORDS).await? {
        let identity = Identity {
            kind: match row.get(0) {
                "Debit" => Kind::Debit,
                "Credit" => Kind::Credit,
                "Deposit" => Kind::Deposit,
                _ => Kind::Delivery,
            },
            owner: row.get(1),
            key: row.get(2),
        };
        let record = Record {
            account: row.get(3),
            amount: row.get(4),
            effects: row.get(5),
            is_paid: row.get(6),
            state: row.get(7),
        };
        records.insert(identity, record);
    }
    Ok(records)
}
