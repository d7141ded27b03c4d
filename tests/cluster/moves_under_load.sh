#!/usr/bin/env bash
# The ledger is exact after 50 shard moves, shard splits and draining a worker, with clients on every node.
set -euo pipefail
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/nodes.sh"
join
PGOPTIONS='-c citus.shard_count=3' distribute
ledger
# Recent minor releases of PostgreSQL must be told to allow the output plugin that Citus splits shards with.
for node in "${NODES[@]}"; do
    on "$node" >/dev/null <<'SQL'
SELECT 'ALTER SYSTEM SET output_plugin_libraries = pgoutput, citus' FROM pg_settings WHERE name = 'output_plugin_libraries' \gexec
SELECT pg_reload_conf();
SQL
done
PGUSER=keeper setup -c "SELECT grant_idempotency('app', 'use', '{*}')"
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/load.sh"
for n in "${!NODES[@]}"; do start_client "${NODES[n]}" "node$n"; done
await_progress

tables=(account processed_message idempotency_record accepted_message)
# value TABLE NUMBER: prints NUMBER as a value of the table's distribution column.
value() { if [ "$1" = processed_message ]; then printf '%032d' "$2"; else echo "$2"; fi; }
# retried STATEMENT: retries a failed move. Citus can cancel it to resolve a deadlock, or find an old copy of the shard
# on the target.
retried() {
    for _ in $(seq 20); do
        # Without the timeout, Citus would wait indefinitely if logical replication keeps failing.
        if run -c "SET statement_timeout = '3 min'" -c 'CALL citus_cleanup_orphaned_resources()' -c "$1" >"$WORK/move"; then
            return
        elif grep -q 'statement timeout' "$WORK/move"; then
            break
        fi
    done
    check "$1" '' "$(cat "$WORK/move")"
}
for n in $(seq 50); do
    table=${tables[n % 4]}
    mapfile -t targets < <(other_workers "$(worker_of "$table" "$(value "$table" "$n")")")
    # A move by logical replication takes seconds, so only every fifth move uses it.
    if ((n % 5 == 0)); then mode=force_logical; else mode=block_writes; fi
    retried "$(move "$table" "$(value "$table" "$n")" "${targets[n / 4 % 2]}" $mode)"
done
await_progress

# Places the new shards on other workers. In Citus 14.0.1, a logical split that kept a shard on the source has stalled.
for n in 0 1 2 3; do
    if ((n % 2 == 0)); then mode=force_logical; else mode=block_writes; fi
    retried "SELECT citus_split_shard_by_split_points(shardid, ARRAY[(shardminvalue::int + 500000000)::text],
                        ARRAY(SELECT nodeid FROM pg_dist_node WHERE groupid NOT IN (0, s.groupid)), '$mode')
               FROM (SELECT * FROM pg_dist_shard JOIN pg_dist_placement USING (shardid)
                      WHERE logicalrelid = '${tables[n]}'::regclass ORDER BY shardid LIMIT 1) AS s"
done
check 'the shards are split' 4 "$(run -c "SELECT count(*) FROM pg_dist_shard WHERE logicalrelid = 'effect'::regclass")"
await_progress

retried "SELECT citus_drain_node('${WORKERS[0]}/socket', 5432, 'block_writes')"
check 'the drained worker has only reference tables' 0 "$(run -c "SELECT count(*) FROM pg_dist_shard_placement
    JOIN pg_dist_shard USING (shardid) WHERE nodename = '${WORKERS[0]}/socket' AND shardminvalue IS NOT NULL")"
await_progress
stop_and_check_load 'after moves, splits and draining'
echo ok
