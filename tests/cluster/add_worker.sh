#!/usr/bin/env bash
# A worker is added and shards are rebalanced, as docs/citus.md describes, while clients send colliding keys.
set -euo pipefail
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/nodes.sh"
join_nodes "${WORKERS[0]}"
create_extension
NEW=${WORKERS[1]}
PGOPTIONS='-c citus.shard_count=4' distribute
ledger
PGUSER=keeper setup -c "SELECT grant_idempotency('app', 'use', '{*}'), define_operation('load:v1', max_key_bytes => 20)"

# client NUMBER NODE: sends the same sequence of keys as the other clients, and logs each response.
client() {
    local n=0
    while [ -e "$WORK/on" ] && [ "$n" -lt 20000 ]; do
        for n in $(seq $((n + 1)) $((n + 10))); do
            echo "SELECT 'debit', $n, response FROM debit_request($((n % 32 + 1)), '$n', 3);
                  SELECT consume_once('load', md5('$n')::uuid, $((n % 32 + 1)), 2) \\g /dev/null
                  SELECT 'effect', $n, response FROM run_once('s$((n % 16))', 'load:v1', '$n', '[\"s$((n % 16))\", \"$n\"]', 'effect(jsonb)');"
        done >"$WORK/calls.$1"
        # Moving a shard can end a call with a deadlock error. Clients retry.
        until PGUSER=app on "$2" -v VERBOSITY=verbose -f "$WORK/calls.$1" >>"$WORK/responses.$1"; do
            [ -e "$WORK/on" ] || return 0
        done
    done
}
responses() { cat "$WORK"/responses.* | grep -E '^(debit|effect)\|' | sort -u; }
await_progress() {
    local wanted=$(($(responses | wc -l) + 60))
    for _ in $(seq 600); do
        if [ "$(responses | wc -l)" -ge $wanted ]; then return; fi
        sleep 0.1
    done
    check 'clients make progress' '' "$(tail -n 5 "$WORK"/responses.*)"
}
trap 'rm -f "$WORK/on"; wait || true; rm -rf "$WORK"' EXIT
touch "$WORK/on" "$WORK/responses.1"
client 1 "${NODES[0]}" &
client 2 "${NODES[0]}" &
client 3 "${WORKERS[0]}" &
await_progress

setup -c "SELECT citus_add_node('$NEW/socket', 5432)"
check 'before its set-up, the new worker denies calls' 42501 "$(PGUSER=app state_of "$NEW" "SELECT debit_once(1, 'early', 1), 1")"
check '  and grants cannot change' 55000 "$(PGUSER=keeper state_of "${NODES[0]}" "SELECT revoke_idempotency('app')")"
recommended 'Add a worker' | sed "s|worker-3|$NEW/socket|" | setup
client 4 "$NEW" &
setup -c "SET statement_timeout = '5 min'" -c 'SELECT citus_rebalance_wait()'
check 'the rebalancer has finished' finished "$(run -c 'SELECT state FROM citus_rebalance_status()')"
check '  and the new worker has shards of every table' "$(run -c 'SELECT count(*) FROM pg_dist_partition')" "$(run -c "
    SELECT count(DISTINCT logicalrelid) FROM pg_dist_shard JOIN pg_dist_shard_placement USING (shardid) WHERE nodename = '$NEW/socket'")"
await_progress
rm "$WORK/on"
wait

ledger_holds 'after rebalancing'
check 'clients saw only retryable errors' '' "$(cat "$WORK"/responses.* | grep -o 'ERROR: .*' | grep -vE '40001|40P01' | sort -u)"
check "each of $(responses | wc -l) responses is the stored one" '' "$(comm -23 <(responses) <(run \
    -c "SELECT 'debit', request_key, response FROM request_result" -c "SELECT 'effect', request_key, response FROM idempotency_record" | sort))"
check 'the contract applies on the new worker' 22023 \
    "$(PGUSER=app state_of "$NEW" "SELECT run_sql_once('s', 'load:v1', repeat('k', 21), '1', 'SELECT 1'), 1")"
PGUSER=keeper setup -c "SELECT revoke_idempotency('app')"
check '  and so does a revocation' 42501 "$(PGUSER=app state_of "$NEW" "SELECT debit_once(1, 'late', 1), 1")"
echo ok
