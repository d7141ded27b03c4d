#!/usr/bin/env bash
# Imports, monitoring, purging, renaming and erasure work on distributed tables.
set -euo pipefail
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/nodes.sh"
join
distribute
setup -c 'CREATE ROLE monitor LOGIN' -c 'CREATE ROLE helpdesk LOGIN' -c 'CREATE ROLE janitor LOGIN'
export PGUSER=keeper
setup <<'SQL'
SELECT grant_idempotency('monitor', 'read', '{*}'), grant_idempotency('helpdesk', 'support', '{shop}'), grant_idempotency('janitor', 'operate', '{*}');
INSERT INTO account SELECT n, 1000 FROM generate_series(1, 10) AS n;
SELECT debit_once(n, 'k', 1), consume_once('shop', gen_random_uuid(), n, 1), accept_message('inbox', n::text) FROM generate_series(1, 10) AS n;
SELECT accept_position('inbox', 'log', 7);
SELECT begin_attempt('shop', 'order:v1', key, '1', '1 hour', md5('')::uuid) FROM unnest('{new, old, unknown}'::text[]) AS key;
SELECT complete_attempt('shop', 'order:v1', key, md5('')::uuid, '2') FROM unnest('{new, old}'::text[]) AS key;
SELECT mark_attempt_unknown('shop', 'order:v1', 'unknown', md5('')::uuid);
CREATE TABLE legacy AS
    SELECT 'tenant ' || n AS scope, 'k' AS key, '1' AS request, '2' AS response, 200 AS status, now() - (n * 10 + 5) * interval '1 day' AS at
      FROM generate_series(1, 30) AS n;
SQL

check 'requests are imported from a local table' 10 "$(run -c "SELECT import_requests('order:v1', 'TABLE legacy LIMIT 10')")"
setup -c "SELECT create_distributed_table('legacy', 'scope')"
check '  and in batches from a distributed one' 20 "$(run -c "CALL import_all_requests('order:v1', 'TABLE legacy', 7)" | grep -v ^NOTICE)"
check '  only once' 0 "$(run -c "SELECT import_requests('order:v1', 'TABLE legacy')")"
check '  and are replayed' 't|2' "$(run -c "SELECT replayed, response FROM run_sql_once('tenant 30', 'order:v1', 'k', '1', 'SELECT 3')")"
check '  conflicts are listed' open "$(run -c "SELECT request_key FROM find_request_import_conflicts('order:v1', \$\$VALUES ('shop', 'open', '1', NULL, 200, now())\$\$)")"
setup -c "SELECT rename_subscriber('inbox', 'mailbox')"
check 'a renamed subscriber keeps its messages and positions' 'f|7|' \
    "$(run -c "SELECT accept_message('mailbox', '3'), find_position('mailbox', 'log'), find_position('inbox', 'log')")"

setup -c "SELECT define_operation(o, retention => '100 days', tombstone_retention => '100 days') FROM unnest('{order:v1, debit:v1, consume:v1, accept:v1}'::text[]) AS o"
for node in "${NODES[0]}" "${WORKERS[0]}"; do
    keys='SELECT count(*), count(response), count(token) FROM idempotency_keys'
    check 'access read shows keys without bodies' '63|0|0' "$(PGUSER=monitor on "$node" -c "$keys")"
    check '  support shows bodies, in its scopes' '13|2|0' "$(PGUSER=helpdesk on "$node" -c "$keys")"
    check '  attention' unknown "$(PGUSER=helpdesk on "$node" -c 'SELECT request_key FROM idempotency_attention')"
    check '  contracts' '100 days' "$(PGUSER=monitor on "$node" -c 'SELECT DISTINCT retention FROM idempotency_operations')"
    check '  metrics' '33|1' "$(PGUSER=monitor on "$node" -c "SELECT records, unknown_attempts FROM idempotency_metrics WHERE operation = 'order:v1'")"
    check '  estimates' 63 "$(on "$node" -c 'SELECT sum(records) FROM idempotency_estimate')"
    check '  verification finds nothing' '' "$(on "$node" -c 'SELECT * FROM verify_idempotency()')"
done
check 'verification finds a damaged record' 1 "$(run -c BEGIN -c "INSERT INTO idempotency_record VALUES ('shop', 'order:v1', 'damaged')" \
    -c 'SELECT count(*) FROM verify_idempotency()')"

setup <<'SQL'
UPDATE idempotency_record SET completed_at = '2000-01-01' WHERE request_key = 'old';
UPDATE request_result SET created_at = '2000-01-01' WHERE account_id > 1;
UPDATE processed_message SET processed_at = '2000-01-01' WHERE account_id > 2;
UPDATE accepted_message SET accepted_at = '2000-01-01' WHERE message_id::int > 3;
SQL
# On a slow machine, the set-up transactions are recorded as late commits, which would postpone their records' expiry.
on_every_node -c 'DELETE FROM idempotency_late_transaction'
states() { run -c 'SELECT operation, state, count(*) FROM idempotency_keys GROUP BY 1, 2 ORDER BY 1, 2' | xargs; }
hold "SELECT FROM idempotency_record WHERE scope = 'tenant 30' FOR UPDATE"
check 'a purge batch respects its limit' 5 "$(PGUSER=janitor run -c 'SELECT purge_idempotency_batch(5)')"
PGUSER=janitor setup -c 'CALL purge_idempotency(batch_size => 4)'
built_in='accept:v1|completed|3 consume:v1|completed|2 debit:v1|completed|1'
check 'a purge deletes records, leaves tombstones and skips a locked row' "$built_in order:v1|completed|11 order:v1|gone|10 order:v1|unknown|1" "$(states)"
release
PGUSER=janitor setup -c 'SELECT reset_purge_summaries()' -c 'CALL purge_idempotency()'
check '  which the next purge deletes' 1 "$(run -c 'SELECT sum(records_purged) FROM idempotency_purge_progress')"
check '  history is deleted with its record' 'new unknown' "$(run -c 'SELECT DISTINCT request_key FROM idempotency_attempt_history ORDER BY 1' | xargs)"

check 'a request is erased' t "$(PGUSER=janitor run -c "SELECT forget_request('1', 'debit:v1', 'k')")"
check '  and its retry rejected' 22023 "$(state_of "${WORKERS[0]}" "SELECT debit_once(1, 'k', 1)")"
setup -c "SELECT reconcile_attempt('shop', 'order:v1', 'unknown', 'completed', 'confirmed', '2')"
check 'a scope is erased' 4 "$(PGUSER=janitor run -c "SELECT forget_scope('shop')")"
check '  with the history of its attempts' 0 "$(run -c 'SELECT count(*) FROM idempotency_attempt_history')"

names=$(run -c "SELECT proname FROM pg_proc WHERE pronamespace = 'idempotency'::regnamespace AND obj_description(oid, 'pg_proc') !~ '^Internal: '
    UNION SELECT relname FROM pg_class WHERE relnamespace = 'idempotency'::regnamespace AND relkind = 'v' AND obj_description(oid, 'pg_class') !~ '^Internal: '")
check "each of $(wc -w <<<"$names") public functions and views is tested in this folder" '' \
    "$(for name in $names; do grep -qw "$name" "$(dirname "${BASH_SOURCE[0]}")"/*.sh || echo "$name"; done)"
echo ok
