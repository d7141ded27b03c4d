#!/usr/bin/env bash
# Roles without LOGIN can call functions, and an unreachable node is reported as such.
. tests/cluster/nodes.sh
create_cluster
distribute
setup -c 'CREATE ROLE shop_app' -c 'INSERT INTO account VALUES (1, 1000)'
PGUSER=keeper setup -c "SELECT grant_idempotency('shop_app', 'use', '{*}'), grant_idempotency('shop_app', 'read', '{*}')"
as_shop() { on "$1" -c 'SET ROLE shop_app' -c "$2"; }

for node in "${NODES[@]}"; do
    check 'a role without LOGIN can call' completed \
        "$(as_shop "$node" "SELECT state FROM run_sql_once('s', 'ping:v1', '$node', '{}', 'SELECT 1')")"
    check 'a role without LOGIN can debit' '{"balance": 999}' "$(as_shop "$node" "SELECT debit_once(1, 'k', 1)")"
done

# An open transaction holds a key for the rest of the test.
explain="SELECT explain_request('s', 'ping:v1', 'held')"
worker=$(worker_of idempotency_record s)
hold "SELECT run_sql_once('s', 'ping:v1', 'held', '{}', 'SELECT 1')"
check_match 'a role without LOGIN sees a held key' '^A transaction on Citus node' "$(as_shop "$COORDINATOR" "$explain")"

# without_new_connections QUERY [PSQL_ARGUMENT...]: runs QUERY, makes the worker reject new connections, and runs it again.
# The session's open connections remain usable, but inspecting a node's transactions needs a new one.
without_new_connections() {
    run "${@:2}" <<SQL
$1 \\g /dev/null
\\! "$PSQL" -Xq -h $worker/socket -d postgres -c 'ALTER DATABASE spread ALLOW_CONNECTIONS false'
$1;
SQL
}
allow_connections() { on "$worker" -d postgres -c 'ALTER DATABASE spread ALLOW_CONNECTIONS true'; }
export PGOPTIONS='-c citus.enable_ddl_propagation=off -c citus.max_adaptive_executor_pool_size=1'
check 'explain_request reports a connection failure' 'ERROR:  08006' \
    "$(fails without_new_connections "$explain" -v VERBOSITY=sqlstate)"
allow_connections
check_match 'idempotency_attention lists the unreachable node' 'Could not list the prepared transactions' \
    "$(without_new_connections "SELECT situation FROM idempotency_attention WHERE kind = 'prepared'")"
allow_connections

stop_node "$(worker_without idempotency_record s)"
check_match "explain_request needs only the key's worker" '^A transaction on Citus node' "$(run -c "$explain")"
release
