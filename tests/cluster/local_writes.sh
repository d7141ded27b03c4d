#!/usr/bin/env bash
# A record on another node commits together with a write to a table that Citus does not manage.
. tests/cluster/nodes.sh
create_cluster
distribute
export PGUSER=keeper
setup -c 'INSERT INTO account VALUES (1, 1000)'
PGUSER=postgres on_every_node -c 'CREATE TABLE booking (key text)' -c 'GRANT ALL ON booking TO keeper'
book="SELECT count(*) FROM booking; INSERT INTO booking VALUES ('seat')"

# fail_commit TABLE VALUE CALL: runs CALL and a booking in a transaction that conflicts with another booking. Depending on
# $origin, it runs on the coordinator, or on a worker that does not store VALUE.
fail_commit() {
    local node=$COORDINATOR
    if [ "$origin" = worker ]; then node=$(worker_without "$1" "$2"); fi
    hold "SET TRANSACTION ISOLATION LEVEL SERIALIZABLE; SELECT $3; $book" "$node"
    on "$node" -c "BEGIN ISOLATION LEVEL SERIALIZABLE; $book; COMMIT"
    check "COMMIT has a serialization failure after $3" 'ERROR:  40001' "$(holder_errors COMMIT)"
    release
}
for origin in coordinator worker; do
    fail_commit idempotency_record s "run_sql_once('s', 'op:v1', '$origin', '1', 'SELECT 1')"
    check 'the request has no record' '' "$(key_state s op:v1 $origin)"

    setup -c "SELECT begin_attempt('s', 'call:v1', '$origin', '1', '1 hour', md5('')::uuid)"
    fail_commit idempotency_record s "complete_attempt('s', 'call:v1', '$origin', md5('')::uuid, '1')"
    check 'the attempt is unfinished' in_progress "$(key_state s call:v1 $origin)"

    fail_commit accepted_message s "accept_message('s', '$origin')"
    check 'the message has no record' '' "$(key_state s accept:v1 $origin)"

    fail_commit account 1 "debit_once(1, '$origin', 1)"
    check 'nothing is debited' 1000 "$(run -c 'SELECT balance FROM account')"
done

# prepare_count KEY STATEMENTS: begins an attempt and runs STATEMENTS in one transaction. Prints the number of PREPARE
# TRANSACTION commands that Citus sends.
prepare_count() {
    run -c 'SET citus.log_remote_commands = on' -c "BEGIN; SELECT begin_attempt('s', 'call:v1', '$1', '1'); $2; COMMIT" |
        matching -c 'issuing PREPARE TRANSACTION'
}
check 'without a local write, the commit has one phase' 0 "$(prepare_count a 'SELECT 1')"
check 'a local write causes a PREPARE, even if read-only mode follows' 1 "$(prepare_count b "$book; SET TRANSACTION READ ONLY")"
check 'the two-phase commit stores the attempt' in_progress "$(key_state s call:v1 b)"

for node in $(workers_without idempotency_record s); do stop_node "$node"; done
check "a two-phase commit needs only the key's worker" 1 "$(prepare_count c "$book")"
check 'the only running worker stores the attempt' in_progress "$(key_state s call:v1 c)"
