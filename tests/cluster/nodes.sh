# shellcheck shell=bash
# The start of every Citus test. A node is named by its directory. NODES lists the coordinator and then the three WORKERS.
# 'run' connects to the coordinator as a superuser, unless PGHOST or PGUSER says otherwise.
. tests/harness/scenario.sh
. tests/harness/session.sh

read -r -a NODES <<<"${NODES:?four Citus nodes are needed: run make test TIER=cluster}"
COORDINATOR=${NODES[0]}
WORKERS=("${NODES[@]:1}")

# on NODE PSQL_ARGUMENT...: like 'run', on that node.
on() { PGHOST=$1/socket run "${@:2}"; }
on_worker() { on "${WORKERS[0]}" "$@"; }
on_every_node() {
    local node
    for node in "${NODES[@]}"; do on "$node" "$@"; done
}
as_keeper() { PGUSER=keeper run "$@"; }
# setup PSQL_ARGUMENT...: runs statements whose results do not matter.
setup() { sql -o /dev/null "$@"; }
# reason_of COMMAND...: prints the reason code with which a psql command must fail.
reason_of() { fails "$@" | sed -nE 's/.*Reason: ([a-z_]+).*/\1/p'; }
# tally: prints each distinct line of its input after its count, as in '1 acquired 11 in_progress'.
tally() { sort | uniq -c | sed 's/^ *//' | paste -sd ' '; }

stop_node() { CLUSTER=$1 cluster_ctl stop -m fast -w; }
# kill_node NODE [PID]: kills the node's postmaster, and that process.
kill_node() { kill -KILL "$(head -n 1 "$1/data/postmaster.pid")" "${@:2}"; }
# Retries, because the child processes of a killed postmaster hold its shared memory until they exit.
start_node() { CLUSTER=$1 wait_for yes succeeds cluster_ctl start -w -t 60 --log "$1/server.log"; }

# join_nodes WORKER...: creates the database on all nodes, and a cluster of the coordinator and the given workers.
# The role keeper, which is not a superuser, will own the extension.
join_nodes() {
    local node
    for node in "${NODES[@]}"; do
        PGHOST=$node/socket new_database spread
        on "$node" -c 'CREATE EXTENSION citus' -c 'ALTER DATABASE spread SET search_path = public, idempotency' \
            -c 'ALTER DATABASE spread SET citus.shard_count = 8'
    done
    setup -c "SELECT citus_set_coordinator_host('$COORDINATOR/socket', 5432)"
    for node in "$@"; do setup -c "SELECT citus_add_node('$node/socket', 5432)"; done
    setup -c 'CREATE ROLE keeper LOGIN' -c 'CREATE ROLE app LOGIN' \
        -c 'GRANT CREATE ON DATABASE spread TO keeper' -c 'GRANT CREATE ON SCHEMA public TO keeper'
    PGUSER=keeper setup -c 'CREATE SCHEMA idempotency' -c 'GRANT USAGE ON SCHEMA idempotency TO PUBLIC'
}
create_extension() { PGUSER=keeper setup -c 'CREATE EXTENSION idempotency SCHEMA idempotency'; }
create_cluster() {
    join_nodes "${WORKERS[@]}"
    create_extension
}

# manual_sql TITLE [PAGE]: prints the page's SQL block that begins with the comment '-- TITLE'. Fails if there is none.
manual_sql() { sed -n "/^-- $1/,/^\`\`\`/p" "docs/${2:-citus}.md" | grep -v '^```'; }
# After 'distribute', Citus delegates a call to the worker that stores its key. After 'distribute_tables', it does not.
distribute() { manual_sql Distribute | setup; }
distribute_tables() { setup -c 'CALL distribute_idempotency(delegate_calls => false)'; }

# hold STATEMENTS [NODE]: runs them in a transaction that stays open until 'release'. The default node is the coordinator.
hold() {
    open_session -h "${2:-$COORDINATOR}/socket" -o /dev/null
    in_session "BEGIN; $1"
}
# holder_errors STATEMENTS: continues the held transaction, and prints the SQLSTATE of each error and warning.
holder_errors() { in_session "$(printf '%s\n' '\set ON_ERROR_STOP 0' '\set VERBOSITY sqlstate' "$1")"; }
# release [COMMIT]: ends the held transaction, by default with ROLLBACK.
release() {
    in_session "${1:-ROLLBACK}"
    close_session
}

# In these functions, TABLE VALUE means the shard that stores this value of the table's distribution column.
placement() { echo "pg_dist_shard_placement WHERE shardid = get_shard_id_for_distribution_column('$1', '$2')"; }
# worker_of TABLE VALUE
worker_of() { dirname "$(run -c "SELECT nodename FROM $(placement "$@")")"; }
# workers_without TABLE VALUE: prints the other two workers, one per line.
workers_without() { printf '%s\n' "${WORKERS[@]}" | grep -vxF "$(worker_of "$@")"; }
worker_without() { workers_without "$@" | tail -n 1; }
# move_sql TABLE VALUE WORKER [MODE]: prints the statement that moves the shard to WORKER.
move_sql() {
    echo "SELECT citus_move_shard_placement(shardid, nodename, nodeport, '$3/socket', 5432, '${4:-block_writes}')
        FROM $(placement "$1" "$2")"
}
# plan_move TABLE VALUE: sets DESTINATION and BYSTANDER to the workers without the shard, and drops old copies of shards.
plan_move() {
    read -r DESTINATION BYSTANDER <<<"$(workers_without "$@" | xargs)"
    PGUSER=postgres setup -c 'CALL citus_cleanup_orphaned_resources()'
}
# during_move TABLE VALUE COMMAND...: runs COMMAND while a move of the shard blocks writes, and commits the move once a
# session on the bystander waits for it. COMMAND connects to the bystander by default. MOVE_MODE is the transfer mode.
during_move() {
    plan_move "$1" "$2"
    PGUSER=postgres hold "$(move_sql "$1" "$2" "$DESTINATION" "${MOVE_MODE:-}")"
    PGHOST=$BYSTANDER/socket "${@:3}" &
    wait_for t on "$BYSTANDER" -c "SELECT count(*) > 0 FROM pg_locks WHERE locktype = 'advisory' AND NOT granted"
    release COMMIT
    wait $!
    check "the shard of $1 has moved" "$DESTINATION" "$(worker_of "$1" "$2")"
}
# account_on WORKER: prints an account of the ledger that the worker stores, and that no background client uses.
account_on() {
    run -c "SELECT min(n) FROM generate_series(33, 80) AS n JOIN pg_dist_shard_placement
        ON shardid = get_shard_id_for_distribution_column('account', n) WHERE nodename = '$1/socket'"
}

# count FROM_CLAUSE: prints the number of rows, as in: count "account WHERE balance > 0"
count() { run -c "SELECT count(*) FROM $1"; }
# key_state SCOPE OPERATION KEY: prints the state of the key's record, or nothing if there is none.
key_state() { run -c "SELECT state FROM find_request('$1', '$2', '$3')"; }

# Creates 80 accounts of 1,000,000 each, and the function effect('[scope, key]') for run_once. It inserts a row into a
# table that is colocated with the records and has the same owner.
create_ledger() {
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
}
# check_ledger WHEN: checks that balances and effects match the records. No calls may be running.
check_ledger() {
    local debited credited
    debited=$(run -c "SELECT coalesce(sum((request ->> 'amount')::bigint), 0) FROM request_result")
    credited=$(run -c 'SELECT coalesce(sum(amount), 0) FROM processed_message')
    check "$1, the balances match the records ($debited debited, $credited credited)" \
        $((80 * 1000000 - debited + credited)) "$(run -c 'SELECT sum(balance) FROM account')"
    check "$1, no record lacks its effect" 0 "$(count "idempotency_record AS r LEFT JOIN effect AS e
        ON e.scope = r.scope AND e.key = r.request_key
        WHERE r.attempt IS NULL AND (r.state <> 'completed' OR e.n IS NULL OR to_jsonb(e.n) <> r.response)")"
    check "$1, each effect has a record" "$(count 'idempotency_record WHERE attempt IS NULL')" "$(count effect)"
    check "$1, no debit lacks its response" 0 "$(count "request_result WHERE response ->> 'balance' IS NULL")"
}
