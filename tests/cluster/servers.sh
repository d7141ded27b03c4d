# shellcheck shell=bash
# A new Citus coordinator and three workers, which connect through Unix sockets. Three workers are needed for a node that
# is neither the source nor the target of a shard move. PGHOST names the coordinator, and NODES lists the directories
# of the coordinator and the workers.
#
# Citus (AGPL) is not part of the project. The tests run on any PG_CONFIG whose server has it.

has_citus() { [ -e "$("$PG_CONFIG" --sharedir)/extension/citus.control" ]; }

# nodes_start [SETTING...]. The coordinator starts last, so that PGHOST and the functions of cluster.sh refer to it.
nodes_start() {
    local node
    NODES=()
    on_exit nodes_stop
    for node in third second first coordinator; do
        if [ "$node" != third ]; then CLUSTER=""; fi
        cluster_start "$PG_CONFIG" "shared_preload_libraries = 'citus'" "wal_level = 'logical'" \
            "max_connections = 300" "max_prepared_transactions = 300" \
            "citus.node_conninfo = 'sslmode=prefer'" "$@"
        # The host name for the node's connections to itself. Other nodes use the name passed to citus_add_node.
        sql -c "ALTER SYSTEM SET citus.local_hostname = '$PGHOST'" -c 'SELECT pg_reload_conf()' >/dev/null
        NODES=("$CLUSTER" "${NODES[@]}")
    done
}
nodes_stop() {
    local node
    # An interrupted script may have left a node stopped, which cluster_stop tolerates.
    for node in "${!NODES[@]}"; do
        CLUSTER=${NODES[node]}
        KEEP_SERVER_LOG=cluster-$MAJOR-node$node cluster_stop
    done
    NODES=()
}

# Fails if a node's log has a crash or a leak. Citus finishes a transaction on other nodes after the local commit, when
# the server can no longer handle an error. As Citus's source notes, an error from a killed node at that point restarts
# the server. That PANIC is therefore tolerated, and the scripts check that committed data survives.
nodes_are_quiet() {
    local logs=("${NODES[@]/%//server.log}") tolerated='PANIC:  cannot abort transaction [0-9]+, it was already committed'
    grep -aqvE "$tolerated" <(grep -aE "$LOG_ALARM" "${logs[@]}") || return 0
    grep -anE -B 3 "$LOG_ALARM" "${logs[@]}"
    return 1
}

# on_new_cluster SCRIPT: runs a test with NODES set, and then checks the servers' logs.
on_new_cluster() {
    has_citus || skip 'this server has no Citus; pass one as PG_CONFIG'
    nodes_start "${TEST_SETTING:-}"
    env NODES="${NODES[*]}" bash "$1"
    nodes_are_quiet
}
