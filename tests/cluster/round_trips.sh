#!/usr/bin/env bash
# Counts the commands that a first call sends to other nodes, and checks that debits are delegated under wait_timeout.
set -euo pipefail
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/nodes.sh"
join
distribute
setup -c 'INSERT INTO account VALUES (1, 1000)' -c "ALTER ROLE app SET idempotency.wait_timeout = '1h'" \
    -c 'CREATE TABLE purchase (tenant bigint)' -c 'GRANT ALL ON purchase TO app, keeper' \
    -c "SELECT create_distributed_table('purchase', 'tenant', colocate_with => 'none')"
PGUSER=keeper setup -c "SELECT grant_idempotency('app', 'use', '{*}')"
# commands STATEMENT...: runs the statements twice in one session, replacing KEY with a new key each time. Prints the
# number of remote commands in the second run.
commands() {
    local key=$BASHPID
    printf '%s;\n' "${@//KEY/$key-1}" 'SET citus.log_remote_commands = on' "${@//KEY/$key-2}" | run >"$WORK/log"
    grep -c '^NOTICE:  issuing' "$WORK/log"
}
export PGUSER=app
check 'a debit with wait_timeout set for the role' 1 "$(commands "SELECT debit_once(1, 'KEY', 1)")"
check '  and with bound parameters, also after five executions' 1 "$(commands "DEALLOCATE ALL; PREPARE d (text) AS
    SELECT state FROM debit_request(1, \$1, 1); SET citus.log_remote_commands = off;
    $(printf "EXECUTE d('%s');" 1 2 3 4 5 6 7) SET citus.log_remote_commands = on; EXECUTE d('KEY')" | awk '{ print $1 / 2 }')"
check 'an attempt in autocommit mode' 2 "$(PGUSER=keeper commands \
    "SELECT state FROM begin_attempt('s', 'call:v1', 'KEY', '1', token => md5('')::uuid)" \
    "SELECT state FROM complete_attempt('s', 'call:v1', 'KEY', md5('')::uuid, '1')")"
reservation() {
    PGUSER=keeper commands BEGIN "SELECT reserve_request('s', 'buy:v1', 'KEY', '1')" "$1" "SELECT complete_request('1')" COMMIT
}
check 'reserve, insert into a distributed table, complete' 10 "$(reservation 'INSERT INTO purchase VALUES (1)')"
PGUSER=keeper setup -c 'CREATE TABLE colocated (scope text COLLATE "C")' \
    -c "SELECT create_distributed_table('colocated', 'scope', colocate_with => 'idempotency_record')"
check '  and with a colocated table' 6 "$(reservation "INSERT INTO colocated VALUES ('s')")"

hold "SELECT debit_once(1, 'held', 1), consume_once('s', md5('')::uuid, 1, 1)"
export PGOPTIONS='-c statement_timeout=60s'
for call in "debit_once(1, 'held', 1)" "* FROM debit_request(1, 'held', 1)" "consume_once('s', md5('')::uuid, 1, 1)"; do
    check_match "the session's timeout replaces the role's on the worker: $call" '55P03.*Reason: idempotency_in_progress' \
        "$(run -v VERBOSITY=verbose -c 'SET idempotency.wait_timeout = 0' -c "SELECT $call" || true)"
done
check 'a statement without parameters follows a later change of the setting' 'ERROR:  55P03' "$(run -v VERBOSITY=sqlstate \
    -c "PREPARE d AS SELECT debit_once(1, 'held', 1)" -o /dev/null -c 'EXPLAIN EXECUTE d' \
    -c 'SET idempotency.wait_timeout = 0' -c 'EXECUTE d' || true)"
release
echo ok
