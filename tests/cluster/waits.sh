#!/usr/bin/env bash
# wait_timeout bounds a wait on another node, and explain_request finds the transaction that holds the key.
set -euo pipefail
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/nodes.sh"
join
distribute
setup -c 'INSERT INTO account VALUES (1, 1000)' -c "SELECT begin_attempt('s', 'op:v1', 'owned', '1', token => md5('')::uuid)"
PGUSER=keeper setup -c "SELECT grant_idempotency('app', 'read', '{s}')"
calls=("debit_once(1, 'k', 1)" "consume_once('s', md5('')::uuid, 1, 1)" "accept_message('s', 'm')" "accept_messages('s', '{a, b}')"
    "accept_position('s', 'log', 1)" "run_sql_once('s', 'op:v1', 'k', '1', 'SELECT 1')" "begin_attempt('s', 'op:v1', 'new', '1')"
    "complete_attempt('s', 'op:v1', 'owned', md5('')::uuid, '1')")
hold "$(printf 'SELECT %s; ' "${calls[@]}")"
# An unbounded wait fails the test instead of hanging it.
export PGOPTIONS='-c statement_timeout=60s'
reason() { (on "$@" || true) | sed -n 's/.*Reason: idempotency_\([a-z_]*\).*/\1/p'; }
for node in "${NODES[@]}"; do
    for call in "${calls[@]}"; do
        check "the setting bounds $call" in_progress "$(reason "$node" -c 'SET idempotency.wait_timeout = 0' -c "SELECT $call")"
    done
    check 'the argument bounds a delegated call' in_progress "$(reason "$node" -c "SELECT accept_message('s', 'm', wait_timeout => '20 ms')")"
    check '  and a call in a transaction block' in_progress "$(reason "$node" -c BEGIN -c "SELECT reserve_request('s', 'op:v1', 'k', '1', '20 ms')")"
done
check 'a shorter lock_timeout raises its own error' 1 "$(run -c BEGIN -c 'SET LOCAL lock_timeout = 200' \
    -c "SELECT accept_message('s', 'm', wait_timeout => '1 hour')" | grep -c 'due to lock timeout')"
check 'the setting bounds an import' in_progress "$(PGUSER=keeper reason "${NODES[0]}" -c 'SET idempotency.wait_timeout = 0' \
    -c "SELECT import_requests('op:v1', \$\$VALUES ('s', 'k', '1', '1', 200, now())\$\$)")"
check '  which skips a held key while others remain' 1 \
    "$(as_keeper -c "SELECT import_requests('op:v1', \$\$SELECT 's', unnest(ARRAY['k', 'free']), '1', '1', 200, now()\$\$)")"
check 'a transaction continues after a timeout' t "$(run -c BEGIN \
    -c "DO \$\$BEGIN PERFORM accept_message('s', 'm', wait_timeout => '0'); EXCEPTION WHEN lock_not_available THEN END\$\$" \
    -c "SELECT accept_message('s', 'next')")"

explain="SELECT explain_request('s', 'op:v1', 'k')"
worker=$(worker_of idempotency_record s)
check 'explain_request names the node' 1 \
    "$(PGUSER=app run -c "$explain" | grep -c "Citus node $(run -c "SELECT nodeid FROM pg_dist_node WHERE nodename = '$worker/socket'") holds")"
check '  and on that node, the session' 1 "$(PGUSER=app on "$worker" -c "$explain" | grep -c '^Session .* holds the key')"
release
check '  until the transaction ends' 1 "$(PGUSER=app run -c "$explain" | grep -c '^There is no record')"

check 'later statements have no lock timeout' 't 0 0 none' "$(as_keeper -c BEGIN -c "SELECT accept_message('s', 'm', wait_timeout => '1 s')" \
    -c "SELECT current_setting('lock_timeout' || left(message_id, 0)) FROM accepted_message WHERE subscriber = 's'" \
    -c 'SHOW lock_timeout' -c 'SHOW citus.propagate_set_commands' | xargs)"
echo ok
