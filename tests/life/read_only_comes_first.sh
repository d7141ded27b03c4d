#!/usr/bin/env bash
# On a hot standby or in a read-only transaction, a first call fails immediately with 25006, regardless of wait_timeout.
# It must not wait for another transaction that holds the key. Retries of finished calls are replayed.
. tests/harness/scenario.sh
. tests/harness/session.sh
. tests/harness/standby.sh
READ_ONLY_ERROR=25006

# The calls with the key 'old' have finished.
new_database readonly
sql >/dev/null <<'SQL'
CREATE EXTENSION idempotency;
INSERT INTO account VALUES (1, 1000);
CREATE FUNCTION pay(request jsonb) RETURNS jsonb LANGUAGE sql AS 'SELECT request';
SELECT debit_once(1, 'old', 100), consume_once('s', md5('old')::uuid, 1, 5);
SELECT state FROM run_sql_once('s', 'test:v1', 'old', '1', 'SELECT 7');
SELECT accept_message('s', 'old');
SQL

# An open transaction holds the key 'held' in each record table.
PGAPPNAME=holder open_session
in_session "BEGIN;
    SELECT debit_once(1, 'held', 100), consume_once('s', md5('held')::uuid, 1, 5);
    SELECT run_sql_once('s', 'test:v1', 'held', '1', 'SELECT 7');
    SELECT accept_message('s', 'held'); SELECT accept_position('s', 'held', 5)"
PRIMARY=$PGHOST
holder_state() { run -h "$PRIMARY" -c "SELECT state FROM pg_stat_activity WHERE application_name = 'holder'"; }
held_lsn=$(run -c 'SELECT pg_current_wal_insert_lsn()')

# A call of each entry point. KEY is a placeholder.
CALLS=(
    "SELECT debit_once(1, 'KEY', 100)"
    "SELECT state FROM debit_request(1, 'KEY', 100)"
    "SELECT consume_once('s', md5('KEY')::uuid, 1, 5)"
    "SELECT state FROM run_sql_once('s', 'test:v1', 'KEY', '1', 'SELECT 7')"
    "SELECT state FROM run_once('s', 'test:v1', 'KEY', '1', 'pay(jsonb)')"
    "SELECT accept_message('s', 'KEY')"
    "SELECT verdict FROM accept_messages('s', '{KEY}')"
    "SELECT verdict FROM debit_batch('{1}', '{KEY}', '{100}')"
    "SELECT verdict FROM run_batch('{s}', 'test:v1', '{KEY}', '{1}', 'pay(jsonb)')"
    "SELECT state FROM reserve_request('s', 'test:v1', 'KEY', '1')"
    "SELECT state FROM abandon_request('s', 'test:v1', 'KEY')"
    "SELECT state FROM abandon_request('1', 'debit:v1', 'KEY')"
    "SELECT state FROM abandon_request('s', 'consume:v1', md5('KEY')::uuid::text)"
    "SELECT accept_position('s', 'KEY', 5)"
    "SELECT verdict FROM consume_batch('s', '{KEY}', '{1}', 'pay(jsonb)')"
    "SELECT state FROM begin_attempt('s', 'test:v1', 'KEY', '1')"
    "SELECT rename_subscriber('s', 'KEY')"
)
# The results of the first nine calls for the key 'old'. run_once replays the record that run_sql_once stored, because
# the effect is not part of the request.
RETRY_RESULTS=('{"balance": 900}' completed '' completed completed f duplicate completed completed)
WAIT_TIMEOUTS=(0 60s -1)
if [ -n "${LONG:-}" ]; then WAIT_TIMEOUTS+=(1s); fi

# with_wait_timeout VALUE PSQL_ARGUMENT...: statement_timeout only keeps a call that wrongly waits from hanging the test.
with_wait_timeout() { run -c "SET statement_timeout = '60s'" -c "SET idempotency.wait_timeout = '$1'" "${@:2}"; }
test_every_call() {
    local where=$1 access set_access timeout call i
    for access in auto spi; do
        set_access="SET idempotency.table_access = $access"
        for timeout in "${WAIT_TIMEOUTS[@]}"; do
            for call in "${CALLS[@]}"; do
                check "$where, $access, wait_timeout $timeout: a held key is rejected by $call" $READ_ONLY_ERROR \
                    "$(sqlstate_of with_wait_timeout "$timeout" -c "$set_access" -c "${call//KEY/held}")"
            done
        done
        for i in "${!RETRY_RESULTS[@]}"; do
            call=${CALLS[i]}
            check "$where, $access: a retry is replayed by $call" "${RETRY_RESULTS[i]}" \
                "$(with_wait_timeout 0 -c "$set_access" -c "${call//KEY/old}")"
        done
        check "$where, $access: the key is still held" 'idle in transaction' "$(holder_state)"
    done
}

# Read-only transactions on the primary.
PGOPTIONS='-c default_transaction_read_only=on' test_every_call 'in a read-only transaction'
for level in 'READ COMMITTED' 'REPEATABLE READ' SERIALIZABLE; do
    check "a read-only transaction rejects a held key at $level" $READ_ONLY_ERROR \
        "$(sqlstate_of with_wait_timeout 0 -c "BEGIN ISOLATION LEVEL $level READ ONLY" -c "SELECT debit_once(1, 'held', 100)")"
done
check 'a transaction that became read-only after a savepoint rejects a held key' $READ_ONLY_ERROR \
    "$(sqlstate_of with_wait_timeout 0 -c 'BEGIN; SAVEPOINT s; SET transaction_read_only = on' \
        -c "SELECT run_sql_once('s', 'test:v1', 'held', '1', 'SELECT 7')")"
check 'a read-only transaction rejects a free key' $READ_ONLY_ERROR \
    "$(sqlstate_of with_wait_timeout 0 -c 'BEGIN READ ONLY' -c "SELECT debit_once(1, 'free', 100)")"
check 'a read-only transaction can look up a held key, and finds no record' 0 \
    "$(run -c 'BEGIN READ ONLY' -c "SELECT count(*) FROM find_request('s', 'test:v1', 'held')")"

# A standby that has replayed the holder's uncommitted writes.
create_standby
standby_ctl start
wait_for t run -h "$STANDBY" -c "SELECT pg_is_in_recovery() AND pg_last_wal_replay_lsn() >= '$held_lsn'"
PGHOST=$STANDBY test_every_call 'on a standby'

in_session COMMIT
close_session
for table in request_result processed_message idempotency_record accepted_message; do
    check "$table has only the old record and the holder's" 2 "$(run -c "SELECT count(*) FROM $table")"
done
