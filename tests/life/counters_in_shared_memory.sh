#!/usr/bin/env bash
# Call counters are shared by all sessions, kept per database, and reset by a crash or restart. They require preloading
# the library before PostgreSQL 17, and work with it on every version. A flood of new operation names does not evict
# existing counters, and a lack of shared memory never fails a call.
set -euo pipefail
BIN=${PG_BINDIR:-${CLUSTER_BIN:?}}
PSQL=${PSQL:-$BIN/psql}
if [ -z "${HARNESS_CLUSTER:-}" ]; then
    echo 'SKIPPED: no cluster of the harness to restart'
    exit 77
fi
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/../../scripts/lib/common.sh"
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/../../scripts/lib/cluster.sh"
run() { "$PSQL" -X -q -A -t -F ' ' -v ON_ERROR_STOP=1 -d counted "$@" 2>&1; }
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/../harness/assertions.sh"
totals() { # OPERATION: prints its executed, replayed, waited and in-progress counters.
    run -c "SELECT executed_total, replayed_total, waited_total, in_progress_total FROM idempotency_metrics WHERE operation = '$1'"
}
why() { run -c "SELECT DISTINCT COALESCE(not_counted_because, 'counted') FROM idempotency_metrics"; }
restart() {
    cluster_ctl restart -m fast -w -t 60
}
version=$("$PSQL" -X -q -A -t -d postgres -c 'SHOW server_version_num')
for name in counted other; do
    "$PSQL" -X -q -d postgres -c "CREATE DATABASE $name TEMPLATE template0"
    "$PSQL" -X -q -d "$name" -c 'CREATE EXTENSION idempotency' -c 'INSERT INTO account VALUES (1, 1000000)'
done
run -c "SELECT debit_once(1, 'first', 1)" >/dev/null

if [ "$version" -lt 170000 ]; then
    check_match 'not preloaded: nothing is counted, and the view says why' 'shared_preload_libraries' "$(why)"
    check_match '  the counters are absent, not zero' '^   $' "$(totals debit:v1)"
else
    check_match 'not preloaded: counted all the same' '^1 0 0 0$' "$(totals debit:v1)"
    # Simulates a lack of shared memory by making the directory for its mmap files read-only.
    "$PSQL" -X -q -d postgres -c "ALTER SYSTEM SET dynamic_shared_memory_type = 'mmap'"
    restart
    chmod 500 "$CLUSTER/data/pg_dynshmem"
    check_match 'without memory to spare: the call is made' 'balance' "$(run -c "SELECT debit_once(1, 'no memory', 1)")"
    check_match '  and what it did stays' '^2$' "$(run -c 'SELECT count(*) FROM request_result')"
    check_match '  and the view says why nothing is counted' 'no shared memory' "$(run -c "SELECT debit_once(1, 'no memory', 1)" -c "SELECT DISTINCT not_counted_because FROM idempotency_metrics")"
    check_match '  a session that got none is counted again when the shortage is over' '^1 0 0 0$' "$(run -c "SELECT debit_once(1, 'short', 1)" \
        -c "\\! chmod 700 '$CLUSTER/data/pg_dynshmem'" -c 'SELECT pg_sleep(1.1)' -c "SELECT debit_once(1, 'over', 1)" \
        -c "SELECT executed_total, replayed_total, waited_total, in_progress_total FROM idempotency_metrics WHERE operation = 'debit:v1'" | tail -n 1)"
    "$PSQL" -X -q -d postgres -c 'ALTER SYSTEM RESET dynamic_shared_memory_type'
fi

"$PSQL" -X -q -d postgres -c "ALTER SYSTEM SET shared_preload_libraries = 'idempotency'"
restart
check_match 'preloaded, after a restart: counted from zero' '^0 0 0 0$' "$(totals debit:v1)"

# Concurrent sessions in two databases: no count is lost or attributed to the wrong database.
sessions=()
for session in 1 2 3 4; do
    run -c "SELECT count(debit_once(1, '$session ' || n % 500, 1)) FROM generate_series(1, 1000) AS n" >/dev/null &
    sessions+=("$!")
done
"$PSQL" -X -q -d other -c "SELECT count(debit_once(1, n::text, 1)) FROM generate_series(1, 10) AS n" >/dev/null
for session in "${sessions[@]}"; do wait "$session"; done
check_match 'four sessions of 500 calls and 500 retries' '^2000 2000 0 0$' "$(totals debit:v1)"

# Calls for a key that another session holds, on both access paths.
coproc HOLDER { "$PSQL" -X -q -A -t -d counted 2>&1; }
hold() { # STATEMENT...
    printf '%s\n' "$@" '\echo @' >&"${HOLDER[1]}"
    while read -r line <&"${HOLDER[0]}" && [ "$line" != @ ]; do :; done
}
waited=0 late=0
for access in auto spi; do
    set_access="SET idempotency.table_access = $access"
    hold 'BEGIN;' "SELECT accept_message('s', '$access');"
    run -c "$set_access" -c "SELECT accept_message('s', '$access')" >/dev/null &
    wait_for 1 run -c "SELECT count(*) FROM pg_locks WHERE locktype = 'transactionid' AND NOT granted"
    waited=$((waited + 1))
    check_match "$access: a call that waits is counted while it waits" "^[0-9]+ [0-9]+ $waited $late\$" "$(totals accept:v1)"
    late=$((late + 1))
    run -c "$set_access" -c 'SET idempotency.wait_timeout = 0' -c "SELECT accept_message('s', '$access')" >/dev/null || true
    check_match "$access: one that would not wait" "^[0-9]+ [0-9]+ $waited $late\$" "$(totals accept:v1)"
    waited=$((waited + 1)) late=$((late + 1))
    run -c "$set_access" -c "SET idempotency.wait_timeout = '1s'" -c "SELECT accept_message('s', '$access')" >/dev/null || true
    check_match "$access: one that waited too long" "^[0-9]+ [0-9]+ $waited $late\$" "$(totals accept:v1)"
    hold 'ROLLBACK;'
    wait "$!"
done
check_match 'both have performed it when the holder rolled back' '^4 0 4 4$' "$(totals accept:v1)"
printf '%s\n' '\q' >&"${HOLDER[1]}"

# A client uses more operation names than there are counter slots.
made_up="SELECT count(r.state) FROM generate_series(1, 1200) AS n, run_sql_once('s', 'made-up-' || n || ':v1', 'k', '1', 'SELECT 1') AS r"
check_match 'a client makes 1200 operations up' '^1200$' "$(run -c "$made_up")"
check_match 'those that found no slot are counted together' '^2[0-9][0-9]$' "$(run -c "SELECT executed_total FROM idempotency_metrics WHERE operation = '(others)'")"
check_match 'none is lost, and those with a slot keep it' '^1200 2000$' "$(run -c "SELECT sum(executed_total) FILTER (WHERE operation ~ '^(made-up|.others)'), sum(executed_total) FILTER (WHERE operation = 'debit:v1') FROM idempotency_metrics")"
run -c "SELECT debit_once(1, 'after', 1)" >/dev/null
check_match 'a session that begins then counts in the same slots' '^2001 2000 0 0$' "$(totals debit:v1)"

check_match '(others) excludes other databases' '^0$' "$(run -d other -c "SELECT count(*) FROM idempotency_metrics WHERE operation = '(others)'")"
run -c 'DROP DATABASE other' -c "SELECT run_sql_once('s', 'reclaimed:v1', 'k', '1', 'SELECT 1')" >/dev/null
check_match 'the slot of a dropped database is reused' '^1 0 0 0$' "$(totals reclaimed:v1)"

# Killing a backend causes crash recovery, which resets the counters.
"$PSQL" -X -q -A -t -d counted -c "SELECT debit_once(1, 'victim', 1)" -c 'SELECT pg_sleep(600)' >/dev/null 2>&1 &
sleeper="FROM pg_stat_activity WHERE wait_event = 'PgSleep'"
wait_for 1 run -c "SELECT count(*) $sleeper"
pid=$(run -c "SELECT pid $sleeper")
kill -9 "$pid"
wait "$!" || true
# The postmaster accepts connections until it has reaped the process.
wait_for no succeeds kill -0 "$pid"
wait_for 1 run -c 'SELECT 1'
check_match 'after a crash: counted from zero, and calls are made' '^0 1 0 0$' "$(run -c "SELECT debit_once(1, 'victim', 1)" >/dev/null; totals debit:v1)"
"$PSQL" -X -q -d postgres -c 'ALTER SYSTEM RESET shared_preload_libraries'
echo ok
