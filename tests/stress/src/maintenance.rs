//! Administrative and monitoring calls, which must succeed while clients make concurrent calls.

use rand::RngExt;
use rand::rngs::StdRng;

use crate::edition::Edition;
use crate::session::{Failure, Session};

pub const MAINTENANCE: &str = "maintenance calls";

/// Each entry runs as one transaction. `{n}` is replaced by the client's number, and `{k}` by a random number.
const CALLS: &[&str] = &[
    "SELECT kind, situation FROM idempotency_attention",
    "SELECT operation, retention FROM idempotency_operations",
    "SELECT scope FROM current_request()",
    "SELECT configure_operation('client-{n}:v1', '{\"max_key_bytes\": 100}'); \
     SELECT configure_operation('client-{n}:v1', '{\"max_key_bytes\": 200}'); SELECT drop_operation('client-{n}:v1')",
    "SELECT purge_idempotency_batch(10)",
    "SELECT run_sql_once('forgotten-{n}', 'forgotten:v1', '{k} ' || txid_current(), '1', 'SELECT 1'); SELECT forget_scope('forgotten-{n}')",
    "SELECT run_sql_once('forgotten-{n}', 'forgotten:v1', 'latest', '1', 'SELECT 1') \
      WHERE NOT EXISTS (SELECT FROM find_request('forgotten-{n}', 'forgotten:v1', 'latest')); \
     SELECT forget_request('forgotten-{n}', 'forgotten:v1', 'latest')",
];

const EXTENSION_CALLS: &[&str] = &[
    "SELECT explain_request('owner-1', 'deposit:v1', 'key-{k}')",
    "SELECT operation, executed_total, records FROM idempotency_metrics",
    "SELECT table_name, blocks_read FROM idempotency_purge_progress",
    "SELECT table_name, access, reason FROM idempotency_table_access(); SELECT idempotency_last_table_access()",
    "SELECT grant_idempotency('stress_reader', 'read', scopes => '{{n},{k}}'); SELECT revoke_idempotency('stress_reader')",
    "SELECT idempotency_sync_grants()",
    "SELECT import_requests('imported:v1', $$VALUES ('client-{n}', '{k}', '1', '2', 200, now())$$)",
    "SELECT scope FROM find_request_import_conflicts('imported:v1', $$VALUES ('client-{n}', '{k}', '1', '2', 200, now())$$)",
    "SELECT import_messages('client-{n}', $$VALUES ('{k}', now())$$)",
    "SELECT message_id FROM find_import_conflicts('client-{n}', $$VALUES ('{k}', now())$$)",
    "SELECT accept_message('before-{n}-{k}', 'm'); SELECT rename_subscriber('before-{n}-{k}', 'after-{n}-{k}-' || txid_current())",
];

const SQL_EDITION_CALLS: &[&str] = &[
    "SELECT grant_idempotency('stress_reader', 'read', scopes => '{*}'); SELECT revoke_idempotency('stress_reader')",
];

/// Creates the role that the grant calls need.
pub const ROLE: &str =
    "DO $$ BEGIN CREATE ROLE stress_reader; EXCEPTION WHEN duplicate_object THEN END $$";

/// Sends a random call. `is_updated` says whether the extension may be updated concurrently.
pub async fn send(
    session: &Session,
    edition: Edition,
    is_updated: bool,
    client: usize,
    rng: &mut StdRng,
) -> Result<(), Failure> {
    let calls = match edition {
        Edition::Extension => [CALLS, EXTENSION_CALLS].concat(),
        Edition::Sql => [CALLS, SQL_EDITION_CALLS].concat(),
    };
    let call = calls[rng.random_range(0..calls.len())]
        .replace("{n}", &client.to_string())
        .replace("{k}", &rng.random_range(0..1000).to_string());
    let mut result = session.batch(&call).await;
    // As docs/upgrade.md says, an import that overlaps an update can fail, and must then succeed when it runs again.
    if is_updated
        && call.contains("import_")
        && matches!(&result, Err(Failure::Rejected(rejection)) if rejection.sqlstate == "42703")
    {
        result = session.batch(&call).await;
    }
    match result {
        Err(Failure::Rejected(mut rejection)) => {
            rejection.message = format!("{}: {call}", rejection.message);
            Err(Failure::Rejected(rejection))
        }
        result => result,
    }
}
