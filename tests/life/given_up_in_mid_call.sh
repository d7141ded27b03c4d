#!/usr/bin/env bash
# Interrupts a call at each point where it can wait, using pg_cancel_backend, pg_terminate_backend and
# statement_timeout. The call must end promptly and leave no locks or rows. The blocking session is unaffected, and a
# retry runs the effect once.
. tests/harness/scenario.sh
BALANCE=1000000
# Long enough for a call to reach its wait.
STATEMENT_TIMEOUT=700ms

new_database given_up
run -v balance="$BALANCE" <<'SQL'
CREATE EXTENSION idempotency;
INSERT INTO account VALUES (1, :balance);
CREATE TABLE effect (key text);
CREATE FUNCTION effect(request jsonb) RETURNS jsonb LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO effect VALUES (request #>> '{}');
    IF current_setting('app.slow', true) = 'yes' THEN
        PERFORM pg_sleep(600);
    END IF;
    RETURN request;
END $$;
-- An index expression that blocks while app.gate is 'closed', which pauses a speculative insert midway.
CREATE FUNCTION gate(n timestamptz) RETURNS int LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
    IF current_setting('app.gate', true) = 'closed' THEN
        PERFORM pg_advisory_lock_shared(1);
        PERFORM pg_advisory_unlock_shared(1);
    END IF;
    RETURN 1;
END $$;
SQL

# Sessions are identified by their application_name.
count_sessions() { # NAME [CONDITION]
    run -c "SELECT count(*) FROM pg_stat_activity WHERE application_name = '$1' AND ${2:-true}"
}
signal_session() { # cancel|terminate NAME
    sql -c "SELECT pg_$1_backend(pid) FROM pg_stat_activity WHERE application_name = '$2'" >/dev/null
}
for name in blocker caller gatekeeper; do on_exit signal_session terminate $name; done
# hold NAME STATEMENT: runs STATEMENT in a transaction that stays open until its session is terminated.
hold() {
    PGAPPNAME=$1 run -c BEGIN -c "$2" -c 'SELECT pg_sleep(600)' >/dev/null || true &
    wait_for 1 count_sessions "$1" "wait_event IN ('PgSleep', 'advisory')"
}

# The kinds of call. Each test replaces KEY with a new key. A retry returns whether it was a replay.
declare -A CALL RETRY
CALL[debit]="SELECT debit_once(1, 'KEY', 1)"
RETRY[debit]="SELECT replayed FROM debit_request(1, 'KEY', 1)"
CALL[message]="SELECT consume_once('s', md5('KEY')::uuid, 1, 1)"
RETRY[message]="${CALL[message]} IS NULL"
CALL[request]="SELECT replayed FROM run_once('s', 'test:v1', 'KEY', to_jsonb('KEY'::text), 'effect(jsonb)')"
RETRY[request]=${CALL[request]}
QUERY_CANCELED='ERROR:  57014' ADMIN_SHUTDOWN='FATAL:  57P01'
WITH_WAIT_TIMEOUT="SET idempotency.wait_timeout = '10min';"
keys_used=0

# interrupt_by METHOD KIND OBSTACLE BLOCKING_STATEMENT [CALLER_SETTING]: blocks a call, interrupts it, and retries it.
interrupt_by() {
    local method=$1 kind=$2 obstacle=$3 blocking=$4 setting=${5:-} key=k$((++keys_used))
    local label="$access, $kind waiting for $obstacle, $method" timeout=0 error=$QUERY_CANCELED
    local call=${CALL[$kind]//KEY/$key} retry=${RETRY[$kind]//KEY/$key}
    if [ "$setting" = "$WITH_WAIT_TIMEOUT" ]; then label+=' with wait_timeout'; fi
    case $method in
    statement_timeout) timeout=$STATEMENT_TIMEOUT ;;
    terminate) error=$ADMIN_SHUTDOWN ;;
    esac

    hold blocker "${blocking//KEY/$key}"
    PGAPPNAME=caller fails run -v VERBOSITY=sqlstate -c "SET statement_timeout = '$timeout'" -c "$setting $call" >"$WORK/error" &
    if [ "$method" != statement_timeout ]; then
        wait_for 1 count_sessions caller "wait_event_type IN ('Lock', 'Timeout')"
        signal_session "$method" caller
    fi
    wait $!
    check "$label: the call reports the interruption" "$error" "$(head -n 1 "$WORK/error")"
    check "$label: the blocker is still connected" 1 "$(count_sessions blocker)"
    # A backend releases its locks after it has sent the error.
    wait_for 0 count_sessions caller 'pid IN (SELECT pid FROM pg_locks)'

    signal_session terminate blocker
    wait_for 0 count_sessions blocker
    check "$label: nothing is stored" '' "$(run -c "
        SELECT * FROM request_result WHERE request_key = '$key';
        SELECT * FROM processed_message WHERE message_id = md5('$key')::uuid;
        SELECT * FROM idempotency_record WHERE request_key = '$key';
        SELECT * FROM effect WHERE key = '$key'")"
    check "$label: only the first of two retries runs the effect" $'replayed|f\nreplayed|t' \
        "$(run -c "SELECT 'replayed', ($retry)" -c "SELECT 'replayed', ($retry)")"
}
interrupt() { # KIND OBSTACLE BLOCKING_STATEMENT [CALLER_SETTING]
    interrupt_by cancel "$@"
    interrupt_by terminate "$@"
    # statement_timeout acts like a cancel, except that a bounded wait has a second timer running.
    if [[ -n ${LONG:-} || ${4:-} = "$WITH_WAIT_TIMEOUT" ]]; then interrupt_by statement_timeout "$@"; fi
}

lock_account='SELECT FROM account WHERE account_id = 1 FOR UPDATE'
for access in auto spi; do
    run -c "ALTER DATABASE given_up SET idempotency.table_access = $access"
    interrupt debit 'its key' "${CALL[debit]}"
    interrupt debit 'its key' "${CALL[debit]}" "$WITH_WAIT_TIMEOUT"
    interrupt message 'its key' "${CALL[message]}"
    interrupt request 'its key' "${CALL[request]}"
    interrupt request 'its key' "${CALL[request]}" "$WITH_WAIT_TIMEOUT"
    interrupt debit 'its account' "$lock_account"
    interrupt debit 'its account' "$lock_account" "$WITH_WAIT_TIMEOUT"
    interrupt message 'its account' "$lock_account"
    interrupt request 'the record table' 'LOCK TABLE idempotency_record IN SHARE MODE'
    interrupt debit 'the record table' 'LOCK TABLE request_result IN SHARE MODE' "$WITH_WAIT_TIMEOUT"
    interrupt debit 'the account table' 'LOCK TABLE account IN ACCESS EXCLUSIVE MODE'
    interrupt request 'its slow effect' 'SELECT 1' "SET app.slow = 'yes';"
done

# The blocker is paused in the middle of its speculative insert of the same key. The access path is still spi.
run -c 'CREATE INDEX ON idempotency_record (gate(created_at))'
hold gatekeeper 'SELECT pg_advisory_lock(1)'
interrupt request 'a speculative insert' "SET app.gate = 'closed'; ${CALL[request]}"
interrupt request 'a speculative insert' "SET app.gate = 'closed'; ${CALL[request]}" "$WITH_WAIT_TIMEOUT"

check 'the balance plus debits minus credits equals the initial balance' "$BALANCE" \
    "$(run -c 'SELECT balance + (SELECT count(*) FROM request_result) - (SELECT count(*) FROM processed_message) FROM account')"
