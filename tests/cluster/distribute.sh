#!/usr/bin/env bash
# distribute_idempotency() keeps existing records and can be repeated. It fails rather than discard a worker's local
# keys or contracts, but replaces the worker's grants with the coordinator's.
. tests/cluster/nodes.sh
create_cluster

# Before the distribution, the coordinator stores one key of each kind.
calls="SELECT debit_once(1, 'k', 100), consume_once('s', md5('m')::uuid, 1, 5), accept_message('s', 'm');
    SELECT accept_position('s', 'log', 7), state FROM begin_attempt('s', 'charge:v1', 'k', '1')"
PGUSER=keeper setup <<SQL
INSERT INTO account VALUES (1, 1000);
SELECT configure_operation('charge:v1', '{"lease": "1 hour"}'), grant_idempotency('app', 'use', scopes => '{*}');
$calls;
SQL

procedure='CALL distribute_idempotency()'
check 'the procedure requires a superuser' 42501 "$(sqlstate_of as_keeper -c "$procedure")"
check 'the procedure requires the coordinator' 55000 "$(sqlstate_of on_worker -c "$procedure")"
check 'the procedure cannot commit in a transaction block' 2D000 "$(sqlstate_of run -c "BEGIN; $procedure")"

distribution_error() { fails run -c "$procedure" | matching ^ERROR; }
setup -c 'ALTER ROLE keeper NOLOGIN'
check_match 'an owner without LOGIN is rejected' 'cannot log in' "$(distribution_error)"
setup -c 'ALTER ROLE keeper LOGIN'

# A worker has rows in its local tables, which the distribution would discard.
on_worker -c "SELECT accept_message('s', 'local')"
check_match "a worker's local key is reported" "accepted_message has local rows on worker ${WORKERS[0]}" "$(distribution_error)"
PGUSER=keeper on_worker -c 'DELETE FROM accepted_message' -c "SELECT configure_operation('charge:v1', '{\"lease\": \"2 hours\"}')"
check_match 'a differing contract is reported' "operation_contract on worker ${WORKERS[0]}.* differs" "$(distribution_error)"
check 'the failed calls distributed nothing' 0 "$(count pg_dist_partition)"

# An equal contract and an extra grant on the worker do not prevent the distribution.
PGUSER=keeper on_worker -c "SELECT configure_operation('charge:v1', '{\"lease\": \"1 hour\"}'), grant_idempotency('app', 'operate', '{*}')"
for round in first second; do
    distribute
    for node in "${NODES[@]}"; do
        check "after the $round distribution, app's retries find their keys" \
            'debit_once={"balance": 900} consume_once= accept_message=f accept_position=f state=in_progress' \
            "$(PGUSER=app named on "$node" -c "$calls")"
    done
done
check "all 4 nodes have only the coordinator's grant" '4 use' "$(on_every_node -c 'SELECT access FROM idempotency_grant' | tally)"
check "no rows remain in the coordinator's files" 0 "$(run -c 'SELECT sum(pg_relation_size(logicalrelid)) FROM pg_dist_partition')"
check 'of the dumped tables, only grants are local' idempotency_grant "$(run -c "SELECT unnest(extconfig)::regclass
    FROM pg_extension WHERE extname = 'idempotency' EXCEPT SELECT logicalrelid FROM pg_dist_partition")"
check_match 'attempts are delegated' 'Node: host' "$(run -c "EXPLAIN SELECT state FROM begin_attempt('s', 'charge:v1', 'k', '1')")"

# pgbench binds :operation as a parameter. The query divides by zero if the effect runs on the coordinator.
query="SELECT 1 / (response = 'false')::int FROM run_sql_once('s', :operation, 'k', '1', 'SELECT citus_is_coordinator()')"
check_match 'a call with bound parameters is delegated' 'processed: 1/1' \
    "$("$CLIENT_BIN/pgbench" -n -M prepared -t 1 -D operation=where:v1 -f - <<<"$query")"
