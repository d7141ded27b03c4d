#!/usr/bin/env bash
# The session that holds a key is terminated or canceled. A session that is waiting for the key must then run the effect
# exactly once. The interrupted session leaves nothing behind, also if the whole server crashes.
. tests/harness/scenario.sh

new_database interrupted
sql <<'SQL'
CREATE EXTENSION idempotency;
INSERT INTO account VALUES (1, 1000);
CREATE TABLE effect (n bigint GENERATED ALWAYS AS IDENTITY);
SQL

# start_holder_and_waiter KEY WAIT_TIMEOUT: two sessions send the same debit and the same request. The holder then sleeps
# in its open transaction until it is interrupted. The waiter waits for the key, and writes its results or its error to a file.
start_holder_and_waiter() {
    local debit="SELECT debit_once(1, '$1', 100)"
    local request="SELECT state || ' replayed=' || replayed
        FROM run_sql_once('s', 'test:v1', '$1', '{}', 'INSERT INTO effect DEFAULT VALUES RETURNING n')"
    PGAPPNAME=holder fails run -c BEGIN -c "$debit" -c "$request" -c 'SELECT pg_sleep(600)' >/dev/null &
    wait_for PgSleep on_session holder wait_event
    PGAPPNAME=waiter run -c "SET idempotency.wait_timeout = '$2'" -c "$debit" -c "$request" >"$WORK/waiter" || true &
    waiter_pid=$!
    wait_for transactionid on_session waiter wait_event
}
# on_session NAME EXPRESSION: evaluates the expression on the session's row of pg_stat_activity.
on_session() { sql -c "SELECT $2 FROM pg_stat_activity WHERE application_name = '$1'"; }
debit() { run -c "SELECT debit_once(1, '$1', 100)"; }
stored() {
    run -c "SELECT format('balance=%s debits=%s requests=%s effects=%s', balance, (SELECT count(*) FROM request_result),
        (SELECT count(*) FROM idempotency_record), (SELECT count(*) FROM effect)) FROM account"
}

start_holder_and_waiter terminated 60s
on_session holder 'pg_terminate_backend(pid)' >/dev/null
wait
check 'the waiter takes over from a terminated holder' $'{"balance": 900}\ncompleted replayed=false' "$(cat "$WORK/waiter")"
check 'after the termination, each effect is stored once' 'balance=900 debits=1 requests=1 effects=1' "$(stored)"

start_holder_and_waiter canceled 60s
on_session holder 'pg_cancel_backend(pid)' >/dev/null
wait
check 'the waiter takes over from a canceled holder' $'{"balance": 800}\ncompleted replayed=false' "$(cat "$WORK/waiter")"
check 'after the cancellation, each effect is stored once' 'balance=800 debits=2 requests=2 effects=2' "$(stored)"

# A waiter without a timeout (-1) is terminated first, and then the holder.
start_holder_and_waiter both -1
on_session waiter 'pg_terminate_backend(pid)' >/dev/null
wait "$waiter_pid"
check 'the holder keeps the key when the waiter is terminated' 'ERROR:  another transaction holds the idempotency key' \
    "$(PGOPTIONS='-c idempotency.wait_timeout=0' fails debit both | sed -n 1p)"
on_session holder 'pg_terminate_backend(pid)' >/dev/null
wait
check 'two terminated sessions store nothing' 'balance=800 debits=2 requests=2 effects=2' "$(stored)"
check 'two terminated sessions leave their key free' '{"balance": 700}' "$(debit both)"

# The server crashes while both sessions are open.
start_holder_and_waiter crashed 60s
restart_server immediate
wait
check 'the crashed sessions store nothing' 'balance=700 debits=3 requests=2 effects=2' "$(stored)"
check 'the crashed sessions leave their key free' '{"balance": 600}' "$(debit crashed)"
check 'a debit made after the crash is replayed' '{"balance": 600}' "$(debit crashed)"
check 'a debit committed before the crash is replayed' '{"balance": 900}' "$(debit terminated)"
