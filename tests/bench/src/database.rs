//! Creates and fills the benchmark databases.

use anyhow::{bail, Context, Result};
use postgres::Client;

use crate::server::{Server, CALLER, OWNER, SPI_CALLER};
use crate::Bench;

/// An account's initial balance, large enough never to run out.
const BALANCE: i64 = 1_000_000_000_000;

/// The schemas that have an `account` table. Each contender uses a separate one.
const ACCOUNTS: [&str; 7] = [
    "public",
    "bare",
    "effect",
    "one_statement",
    "typed",
    "by_hand",
    "minimal",
];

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
    server.run(name, include_str!("../sql/database.sql"))?;
    ACCOUNTS
        .iter()
        .try_for_each(|schema| add_accounts(server, name, schema, accounts))
}

/// Installs the SQL edition next to the extension, with a copy of its accounts and records.
pub fn add_edition(server: &Server, name: &str) -> Result<()> {
    let edition = include_str!("../../../sql/hosted/idempotency.sql");
    server.run(
        name,
        &format!("SET idempotency_sql.install_schema = edition;\n{edition}"),
    )?;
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
             INSERT INTO one_statement.request_result SELECT * FROM request_result;
             INSERT INTO typed.debit SELECT account_id, request_key, 1, {BALANCE} - 1 FROM request_result;
             INSERT INTO by_hand.debit TABLE typed.debit;
             INSERT INTO idempotency_record
                    (scope, operation, request_key, state, request, response, http_status, completed_at)
             SELECT account_id::text, 'take:v1', request_key, 'completed', request, response, 200, created_at
               FROM request_result;
             INSERT INTO minimal.record SELECT scope, operation, request_key, request, response FROM idempotency_record"
        ),
    )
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
