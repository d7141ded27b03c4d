#!/usr/bin/env bash
# wait_timeout bounds a wait on another node, and explain_request finds the transaction that holds the key.
. tests/cluster/nodes.sh
create_cluster
distribute
setup -c 'INSERT INTO account VALUES (1, 1000)' -c "SELECT begin_attempt('s', 'op:v1', 'owned', '1', token => md5('')::uuid)"
PGUSER=keeper setup -c "SELECT grant_idempotency('app', 'read', '{s}')"

# An open transaction holds the key of each of these calls.
calls=("debit_once(1, 'k', 1)" "consume_once('s', md5('')::uuid, 1, 1)" "accept_message('s', 'm')" "accept_messages('s', '{a, b}')"
    "accept_position('s', 'log', 1)" "run_sql_once('s', 'op:v1', 'k', '1', 'SELECT 1')" "begin_attempt('s', 'op:v1', 'new', '1')"
    "complete_attempt('s', 'op:v1', 'owned', md5('')::uuid, '1')" "debit_batch('{1}', '{k}', '{1}')"
    "run_batch('{s}', 'op:v1', '{k}', '{1}', 'now()')")
hold "$(printf 'SELECT %s; ' "${calls[@]}")"
# An unbounded wait fails the test instead of hanging it.
export PGOPTIONS='-c statement_timeout=60s'
no_wait='SET idempotency.wait_timeout = 0'
for node in "${NODES[@]}"; do
    for call in "${calls[@]}"; do
        check "the setting bounds $call" idempotency_in_progress "$(reason_of on "$node" -c "$no_wait" -c "SELECT $call")"
    done
    check 'the argument bounds a delegated call' idempotency_in_progress \
        "$(reason_of on "$node" -c "SELECT accept_message('s', 'm', wait_timeout => '20 ms')")"
    check 'the argument bounds a call in a transaction block' idempotency_in_progress \
        "$(reason_of on "$node" -c BEGIN -c "SELECT reserve_request('s', 'op:v1', 'k', '1', '20 ms')")"
done
check_match 'a shorter lock_timeout raises its own error' 'due to lock timeout' \
    "$(fails run -c BEGIN -c 'SET LOCAL lock_timeout = 200' -c "SELECT accept_message('s', 'm', wait_timeout => '1 hour')")"
check 'the setting bounds an import' idempotency_in_progress "$(reason_of as_keeper -c "$no_wait" \
    -c "SELECT import_requests('op:v1', \$\$VALUES ('s', 'k', '1', '1', 200, now())\$\$)")"
check 'an import skips a held key while others remain' 1 \
    "$(as_keeper -c "SELECT import_requests('op:v1', \$\$SELECT 's', unnest(ARRAY['k', 'free']), '1', '1', 200, now()\$\$)")"
check 'a transaction continues after a timeout' t "$(run -c BEGIN \
    -c "DO \$\$BEGIN PERFORM accept_message('s', 'm', wait_timeout => '0'); EXCEPTION WHEN lock_not_available THEN END\$\$" \
    -c "SELECT accept_message('s', 'next')")"

explain="SELECT explain_request('s', 'op:v1', 'k')"
worker=$(worker_of idempotency_record s)
node_id=$(run -c "SELECT nodeid FROM pg_dist_node WHERE nodename = '$worker/socket'")
check_match 'the coordinator names the node that holds the key' "Citus node $node_id holds" "$(PGUSER=app run -c "$explain")"
check_match "the key's worker names the session" '^Session .* holds the key' "$(PGUSER=app on "$worker" -c "$explain")"
release
check_match 'after the rollback, the key is free' '^There is no record' "$(PGUSER=app run -c "$explain")"

# The reference to message_id makes the worker evaluate current_setting().
check 'a call restores the settings on both nodes' 'accept_message=t worker=0 lock_timeout=0 citus.propagate_set_commands=none' \
    "$(named as_keeper -c BEGIN -c "SELECT accept_message('s', 'm', wait_timeout => '1 s')" \
        -c "SELECT current_setting('lock_timeout' || left(message_id, 0)) AS worker FROM accepted_message WHERE subscriber = 's'" \
        -c 'SHOW lock_timeout' -c 'SHOW citus.propagate_set_commands')"
