#!/usr/bin/env bash
# Interrupts a call at each point where it can wait, using pg_cancel_backend, pg_terminate_backend and
# statement_timeout. The call must end promptly and leave no locks or rows. The blocking session is unaffected, and a
# retry runs the effect once.
set -euo pipefail
BIN=${PG_BINDIR:-${CLUSTER_BIN:?}}
PSQL=${PSQL:-$BIN/psql}
WORK=$(mktemp -d)
run() { "$PSQL" -X -q -A -t -v ON_ERROR_STOP=1 -v VERBOSITY=sqlstate -d given_up "$@" 2>&1; }
# Terminates the test's sessions at exit, whether it passed or failed.
leave() {
    run -c "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name IN ('ready', 'holder', 'keeper', 'caller')" >/dev/null || true
    rm -rf "$WORK"
}
trap leave EXIT
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/../harness/assertions.sh"
"$PSQL" -X -q -d postgres -c 'CREATE DATABASE given_up TEMPLATE template0'
run >/dev/null <<'SQL'
CREATE EXTENSION idempotency;
INSERT INTO account VALUES (1, 1000000);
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
# given_up LABEL HOLDER... -- CALL RETRY: one session runs the HOLDER statements and keeps its transaction open. Another
# runs CALL, which is interrupted while it waits. The holder is then terminated, and RETRY runs twice. This is repeated
# for each kind of interruption.
N=0
given_up() {
    local place=$1 holder=() call again way got
    shift
    while [ "$1" != -- ]; do
        holder+=("$1")
        shift
    done
    call=$2 again=$3
    for way in cancel terminate statement_timeout; do
        # statement_timeout acts like a cancel, except that a bounded wait has a second timer running.
        if [[ -z ${LONG:-} && $way = statement_timeout && $call != *wait_timeout* ]]; then continue; fi
        N=$((N + 1))
        coproc HOLDER { PGAPPNAME=holder "$PSQL" -X -q -A -t -d given_up >/dev/null 2>&1; }
        local input=${HOLDER[1]} process=$HOLDER_PID
        printf '%s;\n' BEGIN "${holder[@]//KEY/k$N}" "SET application_name = 'ready'" >&"$input"
        wait_for 1 run -c "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'ready' OR (application_name = 'holder' AND wait_event_type IS NOT NULL AND wait_event IN ('advisory'))"
        # The call is blocked until the test releases it, so statement_timeout expires during the wait.
        PGAPPNAME=caller run -c "SET statement_timeout = '$([ "$way" = statement_timeout ] && echo 700ms || echo 0)'" -c "${call//KEY/k$N}" >"$WORK/caller" 2>&1 &
        local caller=$!
        if [ "$way" != statement_timeout ]; then
            wait_for 1 run -c "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'caller' AND wait_event_type IN ('Lock', 'Timeout')"
            run -c "SELECT pg_${way}_backend(pid) FROM pg_stat_activity WHERE application_name = 'caller'" >/dev/null
        fi
        wait "$caller" || true
        got=$(head -n 1 "$WORK/caller")
        case $way in
        terminate) check "$place, $way" 'FATAL:  57P01' "$got" ;;
        *) check "$place, $way" 'ERROR:  57014' "$got" ;;
        esac
        check "$place, $way: the holder is still there" 1 "$(run -c "SELECT count(*) FROM pg_stat_activity WHERE application_name IN ('ready', 'holder')")"
        # Only the holder's locks remain. A backend releases its locks after it has sent the error.
        wait_for 0 run -c "SELECT count(*) FROM pg_locks AS l JOIN pg_stat_activity AS a USING (pid) WHERE a.application_name NOT IN ('ready', 'holder', 'keeper') AND pid <> pg_backend_pid() AND a.backend_type = 'client backend'"
        run -c "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name IN ('ready', 'holder')" >/dev/null
        eval "exec $input>&-"
        wait "$process" 2>/dev/null || true
        wait_for 0 run -c "SELECT count(*) FROM pg_stat_activity WHERE application_name IN ('ready', 'holder')"
        check "$place, $way: nothing is stored" 0 "$(run -c "SELECT (SELECT count(*) FROM request_result WHERE request_key = 'k$N') + (SELECT count(*) FROM processed_message WHERE message_id = md5('k$N')::uuid)
            + (SELECT count(*) FROM idempotency_record WHERE request_key = 'k$N') + (SELECT count(*) FROM effect WHERE key = 'k$N')")"
        check "$place, $way: then it is performed, once" "$(printf 'f\nt')" "$(run -c "${again//KEY/k$N}" -c "${again//KEY/k$N}")"
    done
}
debit="SELECT debit_once(1, 'KEY', 1)"
debit_again="SELECT replayed FROM debit_request(1, 'KEY', 1)"
message="SELECT consume_once('s', md5('KEY')::uuid, 1, 1)"
message_again="SELECT consume_once('s', md5('KEY')::uuid, 1, 1) IS NULL"
request="SELECT state FROM run_once('s', 'test:v1', 'KEY', to_jsonb('KEY'::text), 'effect(jsonb)')"
request_again="SELECT replayed FROM run_once('s', 'test:v1', 'KEY', to_jsonb('KEY'::text), 'effect(jsonb)')"
bounded="SET idempotency.wait_timeout = '10min';"
for access in auto spi; do
    run -c "ALTER DATABASE given_up SET idempotency.table_access = '$access'"
    given_up "the key's holder, debit, $access" "$debit" -- "$debit" "$debit_again"
    given_up "the key's holder, debit with a bound, $access" "$debit" -- "$bounded $debit" "$debit_again"
    given_up "the key's holder, message, $access" "$message" -- "$message" "$message_again"
    given_up "the key's holder, request, $access" "$request" -- "$request" "$request_again"
    given_up "the key's holder, request with a bound, $access" "$request" -- "$bounded $request" "$request_again"
    given_up "the account, debit, $access" 'SELECT FROM account WHERE account_id = 1 FOR UPDATE' -- "$debit" "$debit_again"
    given_up "the account, debit with a bound, $access" 'SELECT FROM account WHERE account_id = 1 FOR UPDATE' -- "$bounded $debit" "$debit_again"
    given_up "the account, message, $access" 'SELECT FROM account WHERE account_id = 1 FOR UPDATE' -- "$message" "$message_again"
    given_up "the table of records, $access" 'LOCK TABLE idempotency_record IN SHARE MODE' -- "$request" "$request_again"
    given_up "the table of records with a bound, $access" 'LOCK TABLE request_result IN SHARE MODE' -- "$bounded $debit" "$debit_again"
    given_up "the table of accounts, $access" 'LOCK TABLE account IN ACCESS EXCLUSIVE MODE' -- "$debit" "$debit_again"
    given_up "an effect that runs, $access" 'SELECT 1' -- "SET app.slow = 'yes'; $request" "$request_again"
done
# The holder is paused in the middle of its speculative insert.
run -c 'CREATE INDEX own ON idempotency_record (gate(created_at))'
PGAPPNAME=keeper run -c 'SELECT pg_advisory_lock(1)' -c 'SELECT pg_sleep(600)' >/dev/null 2>&1 &
wait_for 1 run -c "SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND granted"
given_up 'a speculative holder' "SET app.gate = 'closed'" "$request" -- "$request" "$request_again"
given_up 'a speculative holder, with a bound' "SET app.gate = 'closed'" "$request" -- "$bounded $request" "$request_again"
check 'money is conserved' t "$(run -c 'SELECT balance = 1000000 - (SELECT count(*) FROM request_result) + (SELECT count(*) FROM processed_message) FROM account')"
echo ok
