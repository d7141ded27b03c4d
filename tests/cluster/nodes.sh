# shellcheck shell=bash
# Helpers for the scripts of this folder: connecting to nodes, setting up the cluster, and checking the ledger.

# shellcheck disable=SC2206
NODES=(${NODES:?four Citus nodes are needed: run make test TIER=cluster})
WORKERS=("${NODES[@]:1}")
BIN=${PG_BINDIR:-${CLUSTER_BIN:?}}
PSQL=${PSQL:-$BIN/psql}
WORK=$(mktemp -d)
trap 'rm -rf "$WORK"' EXIT

# on NODE ARGUMENT...: runs psql in the test database of NODE, which is the node's directory. Errors and notices go to
# standard output. run ARGUMENT... does the same on the coordinator.
on() { PGHOST=$1/socket "$PSQL" -X -q -A -t -v ON_ERROR_STOP=1 -d spread "${@:2}" 2>&1; }
run() { on "${NODES[0]}" "$@"; }
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/../harness/assertions.sh"
# state_of NODE STATEMENT: prints the last line of the result, or the SQLSTATE if the statement fails.
state_of() { (on "$1" -v VERBOSITY=sqlstate -c "$2" || true) | sed -n 's/^ERROR: *//;$p'; }
on_every_node() {
    local node
    for node in "${NODES[@]}"; do on "$node" "$@"; done
}
# ctl NODE ARGUMENT...: runs pg_ctl on a node.
ctl() (
    # shellcheck source=/dev/null
    . "$(dirname "${BASH_SOURCE[0]}")/../../scripts/lib/common.sh"
    # shellcheck source=/dev/null
    . "$(dirname "${BASH_SOURCE[0]}")/../../scripts/lib/cluster.sh"
    # shellcheck disable=SC2034
    CLUSTER=$1
    cluster_ctl "${@:2}"
)
# start NODE: starts a stopped or killed node. Retries, because the child processes of a killed postmaster hold its
# shared memory until they exit.
start() {
    for _ in $(seq 100); do
        if ctl "$1" start -w -t 60 --log "$1/server.log"; then return; fi
        sleep 0.2
    done
    echo 'FAILED: the node does not start again'
    exit 1
}

# join_nodes WORKER...: creates the database on all nodes, and a cluster of the coordinator and the given workers.
# The role keeper, which is not a superuser, will own the extension.
join_nodes() {
    local node
    for node in "${NODES[@]}"; do
        PGHOST=$node/socket "$PSQL" -X -q -d postgres -c 'CREATE DATABASE spread TEMPLATE template0'
        on "$node" -c 'CREATE EXTENSION citus' -c 'ALTER DATABASE spread SET search_path = public, idempotency' \
            -c 'ALTER DATABASE spread SET citus.shard_count = 8'
    done
    setup -c "SELECT citus_set_coordinator_host('${NODES[0]}/socket', 5432)"
    for node in "$@"; do setup -c "SELECT citus_add_node('$node/socket', 5432)"; done
    setup -c 'CREATE ROLE keeper LOGIN' -c 'CREATE ROLE app LOGIN' \
        -c 'GRANT CREATE ON DATABASE spread TO keeper' -c 'GRANT CREATE ON SCHEMA public TO keeper'
    PGUSER=keeper setup -c 'CREATE SCHEMA idempotency' -c 'GRANT USAGE ON SCHEMA idempotency TO PUBLIC'
}
create_extension() { PGUSER=keeper setup -c 'CREATE EXTENSION idempotency SCHEMA idempotency'; }
join() {
    join_nodes "${WORKERS[@]}"
    create_extension
}
as_keeper() { (PGUSER=keeper run "$@"); }
# setup ARGUMENT...: runs psql on the coordinator, and prints its output only if it fails.
setup() { run "$@" >"$WORK/setup" || check 'set-up' '' "$(cat "$WORK/setup")"; }

# recommended TITLE: prints the SQL block of docs/citus.md that begins with the comment '-- TITLE'.
recommended() {
    awk -v what="-- $1" '/^```/ { inside = /^```pgsql/; first = 1; next }
        inside && first { here = index($0, what) == 1; first = 0 }
        inside && here { print }' "$(dirname "${BASH_SOURCE[0]}")/../../docs/citus.md"
}
distribute() { recommended 'Distribute' | setup; }
distribute_tables() { setup -c 'CALL distribute_idempotency(delegate_calls => false)'; }

# worker_of TABLE VALUE: prints the directory of the worker that stores this value of the distribution column.
worker_of() {
    dirname "$(run -c "SELECT nodename FROM pg_dist_shard_placement WHERE shardid = get_shard_id_for_distribution_column('$1', '$2')")"
}
# hold STATEMENT [NODE]: runs it in a transaction that stays open until release. The default node is the coordinator.
hold() {
    coproc HOLDER { on "${2:-${NODES[0]}}"; }
    in_held "BEGIN; $1"
}
# in_held STATEMENT: runs STATEMENT in the transaction that hold opened.
in_held() {
    local line output=''
    printf '%s\n' "$1;" '\echo held' >&"${HOLDER[1]}"
    while read -r line <&"${HOLDER[0]}"; do
        if [ "$line" = held ]; then return; fi
        output+=$line
    done
    check "holding $1" held "$output"
}
# release [STATEMENTS]: ends the held transaction, by default with ROLLBACK. Sets RELEASED to the SQLSTATE, or to 00000.
release() {
    local pid=$HOLDER_PID
    printf '%s\n' '\set ON_ERROR_STOP 0' "\\o $WORK/released" "${1:-ROLLBACK};" '\qecho :LAST_ERROR_SQLSTATE' '\q' \
        >&"${HOLDER[1]}"
    wait "$pid"
    # shellcheck disable=SC2034
    RELEASED=$(tail -n 1 "$WORK/released")
}
# await NODE QUERY: waits until the query returns true.
await() {
    for _ in $(seq 1200); do
        if [ "$(PGUSER=postgres on "$1" -c "$2")" = t ]; then return; fi
        sleep 0.1
    done
    check "waiting for $2" t f
}
# other_workers WORKER: the remaining workers, one per line.
other_workers() { printf '%s\n' "${WORKERS[@]}" | grep -vxF "$1"; }
# move TABLE VALUE WORKER MODE: prints the statement that moves the shard of this value to a worker.
move() {
    printf "SELECT citus_move_shard_placement(shardid, nodename, nodeport, '%s/socket', 5432, '%s')
              FROM pg_dist_shard_placement WHERE shardid = get_shard_id_for_distribution_column('%s', '%s')" \
        "$3" "$4" "$1" "$2"
}

# Creates the data that ledger_holds checks: accounts on all workers, and a table for the effects of run_once that is
# colocated with the records and has the same owner. Sets TOTAL to the sum of the initial balances.
ledger() {
    PGUSER=keeper setup <<'SQL'
INSERT INTO account SELECT n, 1000000 FROM generate_series(1, 80) AS n;
CREATE TABLE effect (scope text COLLATE "C", key text, n bigint GENERATED ALWAYS AS IDENTITY, PRIMARY KEY (scope, n));
SELECT create_distributed_table('effect', 'scope', colocate_with => 'idempotency_record');
CREATE FUNCTION effect(request jsonb) RETURNS jsonb LANGUAGE plpgsql SECURITY DEFINER AS $$
DECLARE made bigint;
BEGIN
    INSERT INTO effect (scope, key) VALUES (request ->> 0, request ->> 1) RETURNING n INTO made;
    RETURN to_jsonb(made);
END $$;
SQL
    TOTAL=80000000
}
# ledger_holds WHEN: checks that balances and effects match the records. No calls may be running.
ledger_holds() {
    local left debited credited
    left=$(run -c 'SELECT sum(balance) FROM account')
    debited=$(run -c "SELECT coalesce(sum((request ->> 'amount')::bigint), 0) FROM request_result")
    credited=$(run -c 'SELECT coalesce(sum(amount), 0) FROM processed_message')
    check "$1: the accounts hold what their records say ($debited taken, $credited added)" "$((TOTAL - debited + credited))" "$left"
    check "$1: each record has its one effect" 0 "$(run -c "SELECT count(*) FROM idempotency_record AS r LEFT JOIN effect AS e
        ON e.scope = r.scope AND e.key = r.request_key
        WHERE r.attempt IS NULL AND (r.state <> 'completed' OR e.n IS NULL OR to_jsonb(e.n) <> r.response)")"
    check "$1: and each effect its record" "$(run -c 'SELECT count(*) FROM idempotency_record WHERE attempt IS NULL')" \
        "$(run -c 'SELECT count(*) FROM effect')"
    check "$1: each debit has its reply" 0 "$(run -c "SELECT count(*) FROM request_result WHERE response ->> 'balance' IS NULL")"
}
