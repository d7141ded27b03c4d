#!/usr/bin/env bash
# Updates the package and then the extension while sessions have the release's library loaded. Their prepared statements
# must keep working, and no concurrent call may fail.
. tests/upgrade/helpers.sh
install_earlier_with_its_library
create_roles
database_with_records idle
copy_database idle live

# The load debits 3 from one of eight accounts, and calls run_sql_once. It draws from 1,000 keys, so some calls are retries.
sql <<'SQL'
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
SELECT call(format($$SELECT state FROM run_sql_once('load', 'load' || chr(58) || 'v1', %L, '{}', 'SELECT 1')$$, 'k' || :n::int));
SQL
"$CLIENT_BIN/pgbench" -n -c 2 -T 3600 -M prepared -f "$WORK/calls" >>"$WORK/load" 2>&1 &
long_lived=$!
"$CLIENT_BIN/pgbench" -n -c 1 -T 3600 --connect -f "$WORK/calls" >>"$WORK/load" 2>&1 &
reconnecting=$!
wait_for_100_calls() {
    local before
    before=$(sql -c 'SELECT last_value FROM calls')
    wait_for t sql -c "SELECT last_value > $before + 100 FROM calls"
}

# The update can give accept_message() a planner support function, which the old library must serve too.
check_messages() {
    in_session "EXECUTE accept('$1'); EXECUTE accept('$1'); SELECT accept_position('live', '$1', 1)" >"$WORK/output"
    check "the old session accepts messages $1" 'accept_message=t accept_message=f accept_position=t' \
        "$(paste -sd ' ' "$WORK/output")"
}

prepare_session
in_session "PREPARE accept AS SELECT accept_message('live', \$1)"
check_messages 'before the update'
check_session "prepared calls work with the release's library" replayed=f
wait_for_100_calls

install_current
check_session 'the old session works after the package update' replayed=t
wait_for_100_calls

update_and_sync live
check 'the update succeeds under load' "$CURRENT" "$(version_in live)"
check_session 'the old session works after the extension update' replayed=t
check_messages 'after the update'
sql -c "SELECT FROM debit_batch('{101}', '{declined}', '{2000000}')"
in_session "SELECT call('SELECT debit_once(101, ''declined'', 2000000)')" >/dev/null
check "the old session does not take a batch's refusal for a success" 1 \
    "$(sql -c "WITH rejected AS (DELETE FROM failed WHERE code IN ('22023', 'P0001') RETURNING 1) SELECT count(*) FROM rejected")"
check_match 'a new session rejects a statement that could lose a message' 'could lose a message' \
    "$(fails sql -c "EXPLAIN SELECT FROM failed WHERE accept_message('live', code) OFFSET 1" 2>&1 | matching ERROR)"
wait_for_100_calls

kill $long_lived $reconnecting
wait $long_lived $reconnecting || true
check 'no call of the load has failed' '' "$(sql -c 'SELECT code, message, count(*) FROM failed GROUP BY 1, 2')"
check 'no session of the load has failed' '' "$(matching -m 5 -E 'ERROR|FATAL|aborted' "$WORK/load")"
# One statement, because a backend of the load may still commit.
check 'each recorded debit was charged once' 8000000 "$(sql -c 'SELECT sum(balance)
    + 3 * (SELECT count(*) FROM request_result WHERE account_id > 100 AND request_key <> '"'declined'"')
    FROM account WHERE account_id > 100')"

# The records that the release's library wrote are checked in the database that the load has not changed.
update_and_sync idle
check_replays idle
check_restore_and_drop_roles live
