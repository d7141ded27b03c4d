//! Creates and fills the benchmark databases.

use anyhow::{Context, Result, bail};
use postgres::Client;

use crate::Bench;
use crate::actions::{RECONCILED, RESERVED, UNRECONCILED};
use crate::load::{REQUEST, RESPONSE};
use crate::server::{CALLER, OWNER, SPI_CALLER, Server};

/// An account's initial balance, large enough never to run out.
const BALANCE: i64 = 1_000_000_000_000;

/// The schemas that have an `account` table. Each contender uses a separate one.
const ACCOUNTS: [&str; 5] = ["public", "bare", "effect", "by_hand", "reserving"];

/// Creates the roles. They are server-wide, so call this once per run.
pub fn roles(server: &Server) -> Result<()> {
    server.run("postgres", include_str!("../sql/roles.sql"))
}

/// Creates a database with `accounts` accounts for each contender, and no records.
pub fn create(server: &Server, name: &str, accounts: u64) -> Result<()> {
    server.run(
        "postgres",
        &format!("CREATE DATABASE {name} TEMPLATE template0"),
    )?;
    server.run(name, include_str!("../sql/baselines.sql"))?;
    server.run(name, include_str!("../sql/database.sql"))?;
    ACCOUNTS
        .iter()
        .try_for_each(|schema| add_accounts(server, name, schema, accounts))
}

/// Creates the database `name` as a copy of `source`, which must have no sessions.
pub fn copy(server: &Server, source: &str, name: &str) -> Result<()> {
    server.run(
        "postgres",
        &format!("CREATE DATABASE {name} TEMPLATE {source} STRATEGY file_copy"),
    )
}

const CONTRACTS: &str = include_str!("../sql/contracts.sql");

/// Configures the extension's operations for reservations and attempts.
pub fn add_contracts(server: &Server, name: &str) -> Result<()> {
    server.run(name, CONTRACTS)
}

/// Installs the SQL edition next to the extension, with its contracts and a copy of its accounts and records.
pub fn add_edition(server: &Server, name: &str) -> Result<()> {
    let edition = include_str!("../../../sql/hosted/idempotency.sql");
    let as_owner = |commands| {
        let settings = "SET ROLE edition_owner; SET search_path = edition; SET idempotency_sql.install_schema = edition";
        server.run(name, &format!("{settings};\n{commands}"))
    };
    server.run(name, "CREATE SCHEMA edition AUTHORIZATION edition_owner")?;
    as_owner(edition)?;
    as_owner(CONTRACTS)?;
    as_owner("SELECT grant_idempotency('bench_edition', 'use', '{*}')")?;
    server.run(name, include_str!("../sql/edition.sql"))
}

/// Fills the table `account` of a schema.
pub fn add_accounts(server: &Server, name: &str, schema: &str, accounts: u64) -> Result<()> {
    server.run(
        name,
        &format!(
            "INSERT INTO {schema}.account SELECT n, {BALANCE} FROM generate_series(1, {accounts}) AS n"
        ),
    )
}

/// An SQL expression for a random key in the format that the pgbench scripts use.
const RANDOM_KEY: &str = "(1e18 + trunc(random() * 8e18))::numeric(19, 0)::text";

/// Inserts records that look like debits of random accounts. `created_at` is an SQL expression.
pub fn add_debits(bench: &Bench, name: &str, records: u64, created_at: &str) -> Result<()> {
    let accounts = bench.accounts;
    bench.server.run(
        name,
        &format!(
            "-- The foreign key holds by construction.
             SET session_replication_role = replica;
             INSERT INTO request_result (account_id, operation, request_key, request, response, created_at)
             SELECT 1 + trunc(random() * {accounts})::bigint, 'debit:v1', {RANDOM_KEY},
                    '{{\"amount\": 1}}', '{{\"balance\": 999999999999}}', {created_at}
               FROM generate_series(1, {records})"
        ),
    )
}

pub fn drop(server: &Server, name: &str) -> Result<()> {
    server.run("postgres", &format!("DROP DATABASE {name} WITH (FORCE)"))
}

/// Stores one finished record with the key 'replay' for each account and contender. The replay benchmarks retry these
/// calls, and the rows give the planner statistics.
pub fn seed(server: &Server, name: &str, accounts: u64) -> Result<()> {
    server.run(
        name,
        &format!(
            "SELECT count(debit_once(n, 'replay', 1)) FROM generate_series(1, {accounts}) AS n;
             INSERT INTO by_hand.debit SELECT account_id, request_key, 1, {BALANCE} - 1 FROM request_result;
             INSERT INTO idempotency_record
                    (scope, operation, request_key, state, request, response, http_status, completed_at)
             SELECT account_id::text, 'take:v1', request_key, 'completed',
                    jsonb_build_object('account_id', account_id, 'amount', 1), response, 200, created_at
               FROM request_result"
        ),
    )?;
    // The debits have updated each of the extension's accounts, which leaves free space for HOT updates.
    for schema in ACCOUNTS.iter().filter(|schema| **schema != "public") {
        server.run(
            name,
            &format!("UPDATE {schema}.account SET balance = balance - 1"),
        )?;
    }
    copy_records(server, name, &["by_hand.record", "reserving.record"])
}

/// Like `seed`, for reservations and attempts.
pub fn seed_requests(server: &Server, name: &str, scopes: u64) -> Result<()> {
    add_contracts(server, name)?;
    let keys = format!(
        "generate_series(1, {scopes}) AS n, LATERAL (SELECT n::text, md5(n::text)::uuid) AS k (scope, token)"
    );
    let attempts =
        format!("{keys}, unnest('{{{UNRECONCILED},{RECONCILED}}}'::text[]) AS operation");
    // An attempt cannot end in the transaction that began it.
    for statement in [
        format!(
            "INSERT INTO idempotency_record
                    (scope, operation, request_key, state, request, response, http_status, completed_at)
             SELECT scope, '{RESERVED}', 'replay', 'completed', '{REQUEST}', '{RESPONSE}', 201, now() FROM {keys}"
        ),
        format!("SELECT count(begin_attempt(scope, operation, 'replay', '{REQUEST}', '1 hour', token)) FROM {attempts}"),
        format!("SELECT count(complete_attempt(scope, operation, 'replay', token, '{RESPONSE}', 201)) FROM {attempts}"),
    ] {
        server.run(name, &statement)?;
    }
    copy_records(
        server,
        name,
        &[
            "by_hand.record",
            "by_hand.attempt",
            "reserving.record",
            "reserving.attempt",
        ],
    )
}

/// Copies the rows of `idempotency_record` into baselines' tables.
pub fn copy_records(server: &Server, name: &str, tables: &[&str]) -> Result<()> {
    const COLUMNS: &str = "scope, operation, request_key, request, response, http_status";
    tables.iter().try_for_each(|table| {
        server.run(
            name,
            &format!("INSERT INTO {table} ({COLUMNS}) SELECT {COLUMNS} FROM idempotency_record"),
        )
    })
}

/// Checks that each role's calls use the intended access path, since the results would otherwise be mislabeled.
pub fn check_ways(server: &Server, name: &str) -> Result<()> {
    let calls = [
        "SELECT debit_once(1, $1, 1)",
        "SELECT response FROM run_once('1', 'take:v1', $1, '{\"account_id\": 1, \"amount\": 1}', 'effect.take(jsonb)')",
    ];
    for (user, expected) in [(CALLER, "direct"), (SPI_CALLER, "spi")] {
        let mut session = server.session(name, user)?;
        for call in calls {
            session.query(call, &[&user]).context(call)?;
            let way: Option<String> = session
                .query_one("SELECT idempotency_last_table_access()", &[])?
                .get(0);
            if way.as_deref() != Some(expected) {
                bail!(
                    "'{call}' went {way:?} and not {expected}: {}",
                    reasons(&mut server.session(name, OWNER)?)?
                );
            }
        }
    }
    Ok(())
}

fn reasons(session: &mut Client) -> Result<String> {
    let rows = session.query(
        "SELECT format('%s: %s (%s)', table_name, access, reason) FROM idempotency_table_access()",
        &[],
    )?;
    let lines: Vec<String> = rows.iter().map(|row| row.get(0)).collect();
    Ok(lines.join("; "))
}
