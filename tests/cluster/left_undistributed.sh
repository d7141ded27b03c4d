#!/usr/bin/env bash
# While the tables are partly distributed, a worker rejects calls that would use its local copy of a table.
set -euo pipefail
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/nodes.sh"
join
run >/dev/null <<'SQL'
SELECT create_distributed_table('account', 'account_id');
SELECT create_distributed_table('request_result', 'account_id', colocate_with => 'account');
INSERT INTO account SELECT n, 1000 FROM generate_series(1, 10) AS n;
SQL
A=${WORKERS[0]}
m="'0f9d1a52-6c1e-4b7a-9e0d-3a5b8c7d6e4f'"
check 'accounts alone are distributed: a debit' '{"balance": 990}' "$(run -c "SELECT debit_once(1, 'k', 10)")"
check '  its retry through a worker' '{"balance": 990}' "$(on "$A" -c "SELECT debit_once(1, 'k', 10)")"
check 'a message, beside its foreign key' 995 "$(run -c "SELECT consume_once('s', $m, 1, 5)")"
check '  its redelivery' '' "$(run -c "SELECT consume_once('s', $m, 1, 5)")"
check '  one for no such account' 23503 "$(state_of "${NODES[0]}" "SELECT consume_once('s', md5('x')::uuid, 99, 5)")"
check 'a key of run_sql_once' 'completed|f' "$(run -c "SELECT state, replayed FROM run_sql_once('s', 'sql:v1', 'k', '1', 'SELECT 1')")"
check '  its retry' 'completed|t' "$(run -c "SELECT state, replayed FROM run_sql_once('s', 'sql:v1', 'k', '1', 'SELECT 1')")"
for call in "consume_once('s', $m, 1, 5)" "run_sql_once('s', 'sql:v1', 'k', '1', 'SELECT 1')" "find_request('s', 'sql:v1', 'k')" \
    "reserve_request('s', 'sql:v1', 'k', '1')" "abandon_request('s', 'sql:v1', 'k')" "begin_attempt('s', 'sql:v1', 'k', '1')" \
    "accept_message('s', 'm')" "accept_messages('s', '{m}')" "accept_position('s', 'log', 1)" "claim_stale_attempts(1)" "forget_scope('s')" \
    "purge_idempotency_batch(1)" "import_messages('s', 'SELECT 1, now()')" "rename_subscriber('s', 't')" \
    "import_requests('sql:v1', 'SELECT 1, 1, to_jsonb(1), to_jsonb(1), 200, now()')"; do
    check "a worker rejects $call" 1 "$(PGUSER=keeper on "$A" -c "SELECT $call" | grep -c '^HINT: .*distribute_idempotency')"
done
setup -c "SELECT create_distributed_table('idempotency_record', 'scope')"
check 'with records distributed, the worker replays' t "$(on "$A" -c "SELECT replayed FROM run_sql_once('s', 'sql:v1', 'k', '1', 'SELECT 1')")"
check '  but rejects attempts, whose history and secret are local' 55000 "$(state_of "$A" "SELECT begin_attempt('s', 'sql:v1', 'a', '1')")"
distribute
check 'distribute_idempotency() completes the set-up' '|acquired' \
    "$(on "$A" -c "SELECT consume_once('s', $m, 1, 5), state FROM begin_attempt('s', 'sql:v1', 'a', '1')")"
echo ok
