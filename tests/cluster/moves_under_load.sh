#!/usr/bin/env bash
# The ledger is exact after 50 shard moves, shard splits and draining a worker, with clients on every node.
. tests/cluster/nodes.sh
. tests/cluster/load.sh
create_cluster
PGOPTIONS='-c citus.shard_count=3' distribute
create_ledger
# Recent minor releases of PostgreSQL must be told to allow the output plugin that Citus splits shards with.
for node in "${NODES[@]}"; do
    on "$node" >/dev/null <<'SQL'
SELECT 'ALTER SYSTEM SET output_plugin_libraries = pgoutput, citus' FROM pg_settings WHERE name = 'output_plugin_libraries' \gexec
SELECT pg_reload_conf();
SQL
done
PGUSER=keeper setup -c "SELECT grant_idempotency('app', 'use', '{*}')"
for n in "${!NODES[@]}"; do start_client "${NODES[n]}" "node$n"; done
await_responses 60

# with_retries STATEMENT: Citus can cancel a move to resolve a deadlock, or find an old copy of the shard on the target.
with_retries() {
    for _ in $(seq 20); do
        # Without the timeout, Citus would wait indefinitely if logical replication keeps failing.
        if run -c "SET statement_timeout = '3 min'" -c 'CALL citus_cleanup_orphaned_resources()' -c "$1" >"$WORK/move"; then
            return
        elif grep -q 'statement timeout' "$WORK/move"; then
            break
        fi
    done
    assertion_failed "$1" success "$(cat "$WORK/move")"
}

# The moves cycle through the tables, and through the two possible targets.
tables=(account processed_message idempotency_record accepted_message)
for n in $(seq 50); do
    table=${tables[n % 4]}
    value=$n
    # This table is distributed by a UUID.
    if [ "$table" = processed_message ]; then value=$(printf '%032d' "$n"); fi
    mapfile -t targets < <(workers_without "$table" "$value")
    # A move by logical replication takes seconds, so only every fifth move uses it.
    if ((n % 5 == 0)); then mode=force_logical; else mode=block_writes; fi
    with_retries "$(move_sql "$table" "$value" "${targets[n / 4 % 2]}" $mode)"
done
await_responses 60

# Splits the first shard of each table.
# Places the new shards on other workers. In Citus 14.0.1, a logical split that kept a shard on the source has stalled.
for n in 0 1 2 3; do
    if ((n % 2 == 0)); then mode=force_logical; else mode=block_writes; fi
    with_retries "SELECT citus_split_shard_by_split_points(shardid, ARRAY[(shardminvalue::int + 500000000)::text],
                        ARRAY(SELECT nodeid FROM pg_dist_node WHERE groupid NOT IN (0, s.groupid)), '$mode')
               FROM (SELECT * FROM pg_dist_shard JOIN pg_dist_placement USING (shardid)
                      WHERE logicalrelid = '${tables[n]}'::regclass ORDER BY shardid LIMIT 1) AS s"
done
check 'the split has made 4 shards of 3' 4 "$(count "pg_dist_shard WHERE logicalrelid = 'effect'::regclass")"
await_responses 60

with_retries "SELECT citus_drain_node('${WORKERS[0]}/socket', 5432, 'block_writes')"
check 'the drained worker has only reference tables' 0 "$(count "pg_dist_shard_placement
    JOIN pg_dist_shard USING (shardid) WHERE nodename = '${WORKERS[0]}/socket' AND shardminvalue IS NOT NULL")"
await_responses 60
stop_and_check_load 'after moves, splits and draining'
