#!/usr/bin/env bash
# Roles without LOGIN can call functions, and an unreachable node is reported as such.
set -euo pipefail
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/nodes.sh"
join
distribute
setup -c 'CREATE ROLE shop_app' -c 'INSERT INTO account VALUES (1, 1000)'
PGUSER=keeper setup -c "SELECT grant_idempotency('shop_app', 'use', '{*}'), grant_idempotency('shop_app', 'read', '{*}')"
as_shop() { on "$1" -c 'SET ROLE shop_app' -c "$2"; }
for node in "${NODES[@]}"; do
    check 'a role without LOGIN can call' completed \
        "$(as_shop "$node" "SELECT state FROM run_sql_once('s', 'ping:v1', '$node', '{}', 'SELECT 1')")"
    check '  and debit' '{"balance": 999}' "$(as_shop "$node" "SELECT debit_once(1, 'k', 1)")"
done

explain="SELECT explain_request('s', 'ping:v1', 'held')"
worker=$(worker_of idempotency_record s)
hold "SELECT run_sql_once('s', 'ping:v1', 'held', '{}', 'SELECT 1')"
check_match '  and sees a held key' '^A transaction on Citus node' "$(as_shop "${NODES[0]}" "$explain")"

# without_new_connections QUERY: runs QUERY, makes the worker reject new connections, and runs it again. The session's
# open connections remain usable, but inspecting a node's transactions needs a new one.
without_new_connections() {
    run -v VERBOSITY=sqlstate <<SQL || true
$1 \\g /dev/null
\\! "$PSQL" -Xq -h $worker/socket -c 'ALTER DATABASE spread ALLOW_CONNECTIONS false' -c 'SELECT 1' -o /dev/null
$1;
SQL
    PGHOST=$worker/socket "$PSQL" -Xq -c 'ALTER DATABASE spread ALLOW_CONNECTIONS true'
}
export PGOPTIONS='-c citus.enable_ddl_propagation=off -c citus.max_adaptive_executor_pool_size=1'
check 'explain_request fails if the node cannot be asked' 'ERROR:  08006' "$(without_new_connections "$explain")"
check_match '  and idempotency_attention lists the node' 'Could not list the prepared transactions' \
    "$(without_new_connections "SELECT situation FROM idempotency_attention WHERE kind = 'prepared'")"
ctl "$(other_workers "$worker" | tail -n 1)" stop -m fast -w
check_match 'a node that does not store the key is not asked' '^A transaction on Citus node' "$(run -c "$explain")"
release
echo ok
