#!/usr/bin/env bash
# Updates the package and then the extension while sessions have the release's library loaded. Their prepared statements
# must keep working, and no concurrent call may fail.
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/helpers.sh"
require_library
make_roles
install_earlier "$RELEASED_LIBRARY"
make_data kept
copy kept live
sql -d live <<'SQL'
INSERT INTO account SELECT n, 1000000 FROM generate_series(101, 108) AS n;
CREATE SEQUENCE calls;
CREATE TABLE failed (code text, message text);
-- Runs a statement, and logs any non-retryable error in the table 'failed'.
CREATE FUNCTION call(statement text) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM nextval('calls');
    EXECUTE statement;
EXCEPTION WHEN serialization_failure OR deadlock_detected THEN
WHEN OTHERS THEN
    INSERT INTO failed VALUES (SQLSTATE, SQLERRM);
END $$;
SQL
# chr(58) is a colon, because pgbench would treat :v1 as a variable.
cat >"$WORK/calls" <<'SQL'
\set account random(101, 108)
\set n random(1, 1000)
SELECT call(format('SELECT debit_once(%s, %L, 3)', :account::int, 'load ' || :n::int));
SELECT call(format('SELECT state FROM run_sql_once(''load'', ''load'' || chr(58) || ''v1'', %L, ''{}'', ''SELECT 1'')', 'k' || :n::int));
SQL
# One load uses long-lived sessions, and the other reconnects for each transaction. Both are killed after the update.
"$CLIENT_BIN/pgbench" -n -c 2 -T 120 -M prepared -f "$WORK/calls" live >"$WORK/load" 2>&1 &
load=$!
"$CLIENT_BIN/pgbench" -n -c 1 -C -T 120 -f "$WORK/calls" live >"$WORK/new_sessions" 2>&1 &
new_sessions=$!
on_exit kill $load $new_sessions
run_more_calls() { # Waits until the load has made 100 more calls.
    local wanted
    wanted=$(($(sql -d live -c 'SELECT last_value FROM calls') + 100))
    wait_for t sql -d live -c "SELECT last_value > $wanted FROM calls"
}

open_session
check_session 'the first call' "$FIRST"
run_more_calls
install_today
check_session 'the package was updated' "$AGAIN"
run_more_calls
update_and_sync live
check 'updated while calls run' "$CURRENT" "$(version live)"
check_session 'the extension was updated' "$AGAIN"
run_more_calls
kill $load $new_sessions
wait $load $new_sessions || true
check 'no call has failed' '' "$(sql -d live -c 'SELECT code, message, count(*) FROM failed GROUP BY 1, 2')"
check 'nor a session' '' "$(grep -hE 'ERROR|FATAL|aborted' "$WORK/load" "$WORK/new_sessions" | head -n 5)"
check 'each debit was made once' 0 "$(sql -d live -c "SELECT 8000000 - 3 * (SELECT count(*) FROM request_result WHERE account_id > 100)
    - (SELECT sum(balance) FROM account WHERE account_id > 100)")"
update_and_sync kept
replays kept
finish live
