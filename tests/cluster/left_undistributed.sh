#!/usr/bin/env bash
# While the tables are partly distributed, a worker rejects calls that would use its local copy of a table.
. tests/cluster/nodes.sh
create_cluster

# Only the tables for debits are distributed.
setup <<'SQL'
SELECT create_distributed_table('account', 'account_id');
SELECT create_distributed_table('request_result', 'account_id', colocate_with => 'account');
INSERT INTO account SELECT n, 1000 FROM generate_series(1, 10) AS n;
SQL
credit="consume_once('s', md5('m')::uuid, 1, 5)"
request="state, replayed FROM run_sql_once('s', 'sql:v1', 'k', '1', 'SELECT 1')"
attempt="begin_attempt('s', 'sql:v1', 'a', '1')"
check 'the coordinator debits' '{"balance": 990}' "$(run -c "SELECT debit_once(1, 'k', 10)")"
check 'a worker replays the debit' '{"balance": 990}' "$(on_worker -c "SELECT debit_once(1, 'k', 10)")"
check 'the coordinator consumes a message' 995 "$(run -c "SELECT $credit")"
check 'a redelivery returns NULL' '' "$(run -c "SELECT $credit")"
check 'an unknown account violates the foreign key' 23503 "$(sqlstate_of run -c "SELECT consume_once('s', md5('x')::uuid, 99, 5)")"
check 'the coordinator runs a request' 'state=completed replayed=f' "$(named run -c "SELECT $request")"
check 'the coordinator replays the request' 'state=completed replayed=t' "$(named run -c "SELECT $request")"
for call in "$credit" "$request" "$attempt" "find_request('s', 'sql:v1', 'k')" \
    "reserve_request('s', 'sql:v1', 'k', '1')" "abandon_request('s', 'sql:v1', 'k')" "claim_stale_attempts(1)" \
    "accept_message('s', 'm')" "accept_messages('s', '{m}')" "accept_position('s', 'log', 1)" "forget_scope('s')" \
    "purge_idempotency_batch(1)" "import_messages('s', 'SELECT 1, now()')" "rename_subscriber('s', 't')" \
    "import_requests('sql:v1', 'SELECT 1, 1, to_jsonb(1), to_jsonb(1), 200, now()')"; do
    check_match "a worker rejects $call" 'HINT: .*distribute_idempotency' "$(PGUSER=keeper fails on_worker -c "SELECT $call")"
done

# The records are distributed too, but the history and the secret of attempts are still local.
setup -c "SELECT create_distributed_table('idempotency_record', 'scope')"
check 'a worker replays the request' 'state=completed replayed=t' "$(named on_worker -c "SELECT $request")"
check 'a worker still rejects attempts' 55000 "$(sqlstate_of on_worker -c "SELECT $attempt")"

distribute
check 'after the full distribution, a worker handles messages and attempts' 'consume_once= state=acquired' \
    "$(named on_worker -c "SELECT $credit, state FROM $attempt")"
