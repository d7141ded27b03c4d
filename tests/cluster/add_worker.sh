#!/usr/bin/env bash
# A worker is added and shards are rebalanced, as docs/citus.md describes, while clients send colliding keys.
. tests/cluster/nodes.sh
. tests/cluster/load.sh
join_nodes "${WORKERS[0]}"
create_extension
PGUSER=keeper setup -c 'REVOKE USAGE ON SCHEMA idempotency FROM PUBLIC'
PGOPTIONS='-c citus.shard_count=4' distribute
create_ledger
PGUSER=keeper setup -c "SELECT grant_idempotency('app', 'use', '{*}'), configure_operation('load:v1', '{\"max_key_bytes\": 20}')"
for node in "$COORDINATOR" "$COORDINATOR" "${WORKERS[0]}"; do start_client "$node" same; done
await_responses 60

# The new worker has joined, but distribute_idempotency() has not run again.
new=${WORKERS[1]}
setup -c "SELECT citus_add_node('$new/socket', 5432)"
# The second column keeps Citus from delegating the call to another node.
error_on_new_worker() { PGUSER=app sqlstate_of on "$new" -c "SELECT $1, 1"; }
check 'app has no privileges on the new worker yet' 42501 "$(error_on_new_worker "debit_once(1, 'early', 1)")"
check 'grants cannot change in this state' 55000 "$(sqlstate_of as_keeper -c "SELECT revoke_idempotency('app')")"

manual_sql 'Add a worker' | sed "s|worker-3|$new/socket|" | setup
start_client "$new" same
setup -c "SET statement_timeout = '5 min'" -c 'SELECT citus_rebalance_wait()'
check 'the rebalancer has finished' finished "$(run -c 'SELECT state FROM citus_rebalance_status()')"
check 'the new worker has shards of every table' "$(count pg_dist_partition)" "$(run -c "SELECT count(DISTINCT logicalrelid)
    FROM pg_dist_shard JOIN pg_dist_shard_placement USING (shardid) WHERE nodename = '$new/socket'")"
await_responses 60
stop_and_check_load 'after rebalancing'

check "a key over the contract's limit is invalid on the new worker" 22023 \
    "$(error_on_new_worker "run_sql_once('s', 'load:v1', repeat('k', 21), '1', 'SELECT 1')")"
PGUSER=keeper setup -c "SELECT revoke_idempotency('app')"
check 'a revocation removes the privileges on the new worker' 42501 "$(error_on_new_worker "debit_once(1, 'late', 1)")"
