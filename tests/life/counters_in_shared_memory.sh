#!/usr/bin/env bash
# Call counters are shared by all sessions, kept per database, and reset by a crash or restart. They require preloading
# the library before PostgreSQL 17, and work with it on every version. A flood of new operation names does not evict
# existing counters, and a lack of shared memory never fails a call.
. tests/harness/scenario.sh
. tests/harness/session.sh
BALANCE=1000000
# Longer than the second for which a session does not retry a failed allocation of shared memory.
SECONDS_AFTER_SHORTAGE=1.1
CONCURRENT_SESSIONS=4
KEYS_PER_SESSION=500
CONCURRENT_KEYS=$((CONCURRENT_SESSIONS * KEYS_PER_SESSION))
# There are between 900 and 1000 free counter slots, so 200 to 299 of these operations get none.
FLOOD_OPERATIONS=1200
OPERATIONS_WITHOUT_SLOT='^2[0-9][0-9]$'
SLEEP_UNTIL_KILLED='SELECT pg_sleep(600)'
COUNTERS="SELECT format('executed=%s replayed=%s waited=%s in_progress=%s',
    executed_total, replayed_total, waited_total, in_progress_total) FROM idempotency_metrics"
REASON='SELECT DISTINCT not_counted_because FROM idempotency_metrics'
counters() { run -c "$COUNTERS WHERE operation = '$1'"; }
for database in other counted; do
    new_database $database
    run -c 'CREATE EXTENSION idempotency' -c "INSERT INTO account VALUES (1, $BALANCE)"
done

check_counting_without_preloading() {
    run -c "SELECT FROM debit_once(1, 'first', 1)"
    if [ "$MAJOR" -lt 17 ]; then
        check_match 'without preloading, the view reports why nothing is counted' shared_preload_libraries \
            "$(run -c "$REASON")"
        check 'without preloading, the counters are NULL' 'executed= replayed= waited= in_progress=' \
            "$(counters debit:v1)"
    else
        check 'a call is counted without preloading' 'executed=1 replayed=0 waited=0 in_progress=0' \
            "$(counters debit:v1)"
    fi
}

# Simulates a lack of shared memory by making the directory for its mmap files read-only.
check_lack_of_shared_memory() {
    run -c "ALTER SYSTEM SET dynamic_shared_memory_type = 'mmap'"
    restart_server fast
    chmod 500 "$CLUSTER/data/pg_dynshmem"
    check 'without shared memory, a debit succeeds' "{\"balance\": $((BALANCE - 2))}" \
        "$(sql -c "SELECT debit_once(1, 'second', 1)")"
    check 'without shared memory, the second record is stored' 2 "$(run -c 'SELECT count(*) FROM request_result')"
    check_match 'the view reports the lack of shared memory' 'no shared memory' \
        "$(sql -c "SELECT debit_once(1, 'second', 1)" -c "$REASON")"
    check 'a session resumes counting a second after the shortage' \
        'executed=1 replayed=0 waited=0 in_progress=0' "$(sql <<SQL
SELECT FROM debit_once(1, 'during the shortage', 1);
\\! chmod 700 '$CLUSTER/data/pg_dynshmem'
SELECT FROM pg_sleep($SECONDS_AFTER_SHORTAGE);
SELECT FROM debit_once(1, 'after the shortage', 1);
$COUNTERS WHERE operation = 'debit:v1';
SQL
    )"
    run -c 'ALTER SYSTEM RESET dynamic_shared_memory_type'
}

restart_with_preloading() {
    run -c "ALTER SYSTEM SET shared_preload_libraries = 'idempotency'"
    restart_server fast
    check 'a restart resets the counters' 'executed=0 replayed=0 waited=0 in_progress=0' "$(counters debit:v1)"
}

# Each session makes a first call and a retry for each of its keys, while another session uses the other database.
check_concurrent_calls() {
    for ((session = 1; session <= CONCURRENT_SESSIONS; session++)); do
        sql -c "SELECT count(debit_once(1, '$session ' || n % $KEYS_PER_SESSION, 1))
            FROM generate_series(1, 2 * $KEYS_PER_SESSION) AS n" >/dev/null &
    done
    sql -d other -c 'SELECT count(debit_once(1, n::text, 1)) FROM generate_series(1, 10) AS n' >/dev/null
    wait
    check 'every concurrent call is counted in its own database' \
        "executed=$CONCURRENT_KEYS replayed=$CONCURRENT_KEYS waited=0 in_progress=0" "$(counters debit:v1)"
}

waited=0 in_progress=0
check_wait_counters() { check_match "$1" " waited=$waited in_progress=$in_progress\$" "$(counters accept:v1)"; }

# On each access path and above READ COMMITTED, three calls use a key that an open transaction holds. Two of them fail
# with 55P03 (in progress).
check_waits_of_single_calls() {
    local settings=('idempotency.table_access = '{auto,spi} 'default_transaction_isolation = serializable')
    for setting in "${settings[@]}"; do
        accept="SELECT FROM accept_message('s', '$setting')"
        in_session "BEGIN; $accept"

        run -c "SET $setting" -c "$accept" &
        wait_for 1 run -c "SELECT count(*) FROM pg_locks WHERE locktype = 'transactionid' AND NOT granted"
        waited=$((waited + 1))
        check_wait_counters "$setting: a call is counted while it waits"

        check "$setting: a call that may not wait is rejected" 55P03 \
            "$(sqlstate_of run -c "SET $setting" -c 'SET idempotency.wait_timeout = 0' -c "$accept")"
        in_progress=$((in_progress + 1))
        check_wait_counters "$setting: a call that may not wait counts only as in progress"

        check "$setting: a call that times out is rejected" 55P03 \
            "$(sqlstate_of run -c "SET $setting" -c "SET idempotency.wait_timeout = '1s'" -c "$accept")"
        waited=$((waited + 1)) in_progress=$((in_progress + 1))
        check_wait_counters "$setting: a call that times out counts as waited and in progress"

        in_session ROLLBACK
        wait $!
    done
    check 'the rolled-back calls and the waiting calls count as executed' \
        "executed=$((2 * ${#settings[@]})) replayed=0 waited=$waited in_progress=$in_progress" "$(counters accept:v1)"
}

# A batch begins with a new ID, so direct access finds the held ID by a conflict instead of a lookup.
check_waits_of_batches() {
    for limit in -1 1h; do
        accept="SELECT FROM accept_messages('$limit', '{a,held,z}')"
        in_session "BEGIN; SELECT FROM accept_message('$limit', 'held')"
        check 'a batch that times out is rejected' 55P03 \
            "$(sqlstate_of run -c "SET idempotency.wait_timeout = '1s'" -c "$accept")"
        run -c "SET idempotency.wait_timeout = '$limit'" -c "$accept" &
        wait_for 1 run -c "SELECT count(*) FROM pg_locks WHERE locktype = 'transactionid' AND NOT granted"
        in_session COMMIT
        wait $!
        waited=$((waited + 2)) in_progress=$((in_progress + 1))
        check_wait_counters "wait_timeout $limit: each batch counts as one wait"
    done
}

executed() { run -c "SELECT sum(executed_total) FROM idempotency_metrics WHERE $1"; }
check_flood_of_operations() {
    check 'every call of the flood succeeds' "$FLOOD_OPERATIONS" "$(run -c "SELECT count(r.state)
        FROM generate_series(1, $FLOOD_OPERATIONS) AS n,
             run_sql_once('s', 'flood-' || n || ':v1', 'k', '1', 'SELECT 1') AS r")"
    check_match 'operations without a slot are counted as (others)' "$OPERATIONS_WITHOUT_SLOT" \
        "$(executed "operation = '(others)'")"
    check 'every call of the flood is counted' "$FLOOD_OPERATIONS" \
        "$(executed "operation LIKE 'flood-%' OR operation = '(others)'")"
    check 'an earlier operation keeps its count' "$CONCURRENT_KEYS" "$(executed "operation = 'debit:v1'")"
    run -c "SELECT FROM debit_once(1, 'after the flood', 1)"
    check 'a new session counts in the existing slot' \
        "executed=$((CONCURRENT_KEYS + 1)) replayed=$CONCURRENT_KEYS waited=0 in_progress=0" "$(counters debit:v1)"
    check 'the other database has no row for (others)' '' "$(PGDATABASE=other counters '(others)')"
    run -c 'DROP DATABASE other' -c "SELECT FROM run_sql_once('s', 'reclaimed:v1', 'k', '1', 'SELECT 1')"
    check 'the slot of a dropped database is reused' 'executed=1 replayed=0 waited=0 in_progress=0' \
        "$(counters reclaimed:v1)"
}

# Killing a backend after its debit causes crash recovery. The debit is then retried.
check_crash_resets_the_counters() {
    run -c "SELECT debit_once(1, 'victim', 1)" -c "$SLEEP_UNTIL_KILLED" >/dev/null || true &
    sleeping="pg_stat_activity WHERE wait_event = 'PgSleep'"
    wait_for 1 run -c "SELECT count(*) FROM $sleeping"
    victim=$(run -c "SELECT pid FROM $sleeping")
    kill -KILL "$victim"
    wait $!
    # The postmaster accepts connections until it has reaped the process.
    wait_for no succeeds kill -0 "$victim"
    wait_for 1 run -c 'SELECT 1'
    run -c "SELECT FROM debit_once(1, 'victim', 1)"
    check 'after a crash, only the retry is counted' 'executed=0 replayed=1 waited=0 in_progress=0' \
        "$(counters debit:v1)"
}

check_counting_without_preloading
if [ "$MAJOR" -ge 17 ]; then check_lack_of_shared_memory; fi
restart_with_preloading
check_concurrent_calls
open_session
check_waits_of_single_calls
check_waits_of_batches
close_session
check_flood_of_operations
check_crash_resets_the_counters
