#!/usr/bin/env bash
# Counts the commands that a first call sends to other nodes, and checks that debits are delegated under wait_timeout.
. tests/cluster/nodes.sh
create_cluster
distribute
setup -c 'INSERT INTO account VALUES (1, 1000)' -c "ALTER ROLE app SET idempotency.wait_timeout = '1h'" \
    -c 'CREATE TABLE purchase (tenant bigint)' -c 'GRANT ALL ON purchase TO app, keeper' \
    -c "SELECT create_distributed_table('purchase', 'tenant', colocate_with => 'none')"
PGUSER=keeper setup -c "SELECT grant_idempotency('app', 'use', '{*}')"

start_counting='SET citus.log_remote_commands = on'
# remote_commands STATEMENT...: prints the number of commands that the session sends to other nodes after $start_counting.
remote_commands() { printf '%s;\n' "$@" | run | matching -c '^NOTICE:  issuing'; }
# warm_commands STATEMENT...: runs the statements twice, each time with a new key in place of KEY, and counts the second run.
warm_commands() { remote_commands "${@//KEY/$BASHPID-1}" "$start_counting" "${@//KEY/$BASHPID-2}"; }

export PGUSER=app
check "a debit under the role's wait_timeout sends 1 command" 1 "$(warm_commands "SELECT debit_once(1, 'KEY', 1)")"
# PostgreSQL considers a generic plan after five executions.
check 'the eighth execution of a prepared debit sends 1 command' 1 "$(remote_commands \
    "PREPARE d (text) AS SELECT state FROM debit_request(1, \$1, 1)" \
    "$(printf "EXECUTE d('%s');" {1..7})" "$start_counting" "EXECUTE d('8')")"
check 'an attempt in autocommit mode sends 2 commands' 2 "$(PGUSER=keeper warm_commands \
    "SELECT state FROM begin_attempt('s', 'call:v1', 'KEY', '1', token => md5('')::uuid)" \
    "SELECT state FROM complete_attempt('s', 'call:v1', 'KEY', md5('')::uuid, '1')")"

reservation() {
    PGUSER=keeper warm_commands BEGIN "SELECT reserve_request('s', 'buy:v1', 'KEY', '1')" "$1" "SELECT complete_request('1')" COMMIT
}
check 'a reservation with a distributed insert sends 10 commands' 10 "$(reservation 'INSERT INTO purchase VALUES (1)')"
PGUSER=keeper setup -c 'CREATE TABLE colocated (scope text COLLATE "C")' \
    -c "SELECT create_distributed_table('colocated', 'scope', colocate_with => 'idempotency_record')"
check 'a reservation with a colocated insert sends 6 commands' 6 "$(reservation "INSERT INTO colocated VALUES ('s')")"

# Another transaction holds the keys. A call must fail at once with lock_not_available (55P03), and not wait for an hour.
hold "SELECT debit_once(1, 'held', 1), consume_once('s', md5('')::uuid, 1, 1)"
export PGOPTIONS='-c statement_timeout=60s'
for call in "debit_once(1, 'held', 1)" "* FROM debit_request(1, 'held', 1)" "consume_once('s', md5('')::uuid, 1, 1)"; do
    check_match "the session's timeout replaces the role's on the worker: $call" '55P03.*Reason: idempotency_in_progress' \
        "$(fails run -v VERBOSITY=verbose -c 'SET idempotency.wait_timeout = 0' -c "SELECT $call")"
done
check 'a statement without parameters follows a later change of the setting' 'ERROR:  55P03' \
    "$(fails run -v VERBOSITY=sqlstate -o /dev/null -c "PREPARE d AS SELECT debit_once(1, 'held', 1)" -c 'EXPLAIN EXECUTE d' \
        -c 'SET idempotency.wait_timeout = 0' -c 'EXECUTE d')"
release
