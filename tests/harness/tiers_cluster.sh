# shellcheck shell=bash
# The cluster tier. Each script in tests/cluster gets a new Citus coordinator and three workers, which connect through
# Unix sockets. Three workers are needed for a node that is neither the source nor the target of a shard move.
# PGHOST names the coordinator, and NODES lists the directories of the coordinator and the workers.
#
# Citus (AGPL) is not part of the project. The tier runs on any PG_CONFIG whose server has it, and skips otherwise.

# Citus finishes its work on other nodes after the commit on this one, where the server can no longer
# take an error: one that a killed node causes there restarts the server, as Citus's sources say. What was
# committed stands, which the scripts check.
CITUS_AFTER_COMMIT='PANIC:  cannot abort transaction [0-9]+, it was already committed'

tier_cluster_files() { in_dir tests/cluster '*.sh' | grep -vxE 'nodes|load'; }
tier_cluster() {
    local name reason
    reason=$(citus_is_missing)
    for name in "${FILES[@]}"; do
        if [ -n "$reason" ]; then
            skipped "$name" "$reason"
            continue
        fi
        nodes_start ${TEST_SETTING:+"$TEST_SETTING"}
        run_test "$name" env NODES="${NODES[*]}" bash "$ROOT/tests/cluster/$name.sh" || true
        # With what stands before it: an alarm without its error explains nothing.
        grep -nE -B 3 "$LOG_ALARM" "${NODES[@]/%//server.log}" >"$OUT/$name/alarms" || true
        if grep -qvE "$CITUS_AFTER_COMMIT" <(grep -E "$LOG_ALARM" "$OUT/$name/alarms"); then
            head -n 20 "$OUT/$name/alarms"
            failed "$name: server log"
        fi
        nodes_stop
    done
}

# Prints why there is no Citus; nothing if there is.
citus_is_missing() {
    [ -e "$("$PG_CONFIG" --sharedir)/extension/citus.control" ] || say "this server has no Citus; pass one as PG_CONFIG"
}

# nodes_start [SETTING...]. The coordinator is started last: it is the one that cluster.sh's words mean.
nodes_start() {
    local node
    NODES=()
    on_exit nodes_stop
    for node in third second first coordinator; do
        if [ "$node" != third ]; then CLUSTER=""; fi
        cluster_start "$PG_CONFIG" "shared_preload_libraries = 'citus'" "wal_level = 'logical'" \
            "max_connections = 300" "max_prepared_transactions = 300" \
            "citus.node_conninfo = 'sslmode=prefer'" "$@"
        # How the node calls itself; the others call it by the name that it is added under.
        sql -c "ALTER SYSTEM SET citus.local_hostname = '$PGHOST'" -c 'SELECT pg_reload_conf()' >/dev/null
        NODES=("$CLUSTER" "${NODES[@]}")
    done
}
nodes_stop() {
    local node
    # A script that was cut short may leave a node stopped.
    for node in "${!NODES[@]}"; do
        CLUSTER=${NODES[node]}
        KEEP_SERVER_LOG=cluster-$MAJOR-node$node cluster_stop
    done
    NODES=()
}
