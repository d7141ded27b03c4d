#!/usr/bin/env bash
# Runs calls while their tables are analyzed, vacuumed, rebuilt and altered, and while triggers are created and dropped.
# Calls may fail only with retryable errors, every record has its response, nothing is debited twice, and existing
# triggers fire. Also checks that the calls' writes trigger autovacuum.
. tests/harness/scenario.sh
ACCOUNTS=8
BALANCE=1000000
KEYS=100000
DEBIT_AMOUNT=3
SECONDS_OF_LOAD=2
if [ -n "${LONG:-}" ]; then SECONDS_OF_LOAD=5; fi

new_database churn
sql -v accounts="$ACCOUNTS" -v balance="$BALANCE" >/dev/null <<'SQL'
ALTER SYSTEM SET autovacuum_naptime = '1s';
SELECT pg_reload_conf();
CREATE EXTENSION idempotency;
INSERT INTO account SELECT n, :balance FROM generate_series(1, :accounts) AS n;
ALTER TABLE account SET (autovacuum_vacuum_threshold = 50, autovacuum_vacuum_scale_factor = 0);
ALTER TABLE request_result SET (autovacuum_analyze_threshold = 50, autovacuum_analyze_scale_factor = 0,
    autovacuum_vacuum_insert_threshold = 100, autovacuum_vacuum_insert_scale_factor = 0);
CREATE TABLE effect (key text, n bigint GENERATED ALWAYS AS IDENTITY);
CREATE FUNCTION effect(request jsonb) RETURNS jsonb LANGUAGE sql AS
    'INSERT INTO effect (key) VALUES (request #>> ''{}'') RETURNING to_jsonb(n)';
CREATE TABLE audit (table_name text);
CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO audit VALUES (TG_TABLE_NAME); RETURN NEW; END';
-- call() runs a statement, and logs any non-retryable error in this table.
CREATE TABLE failed (code text, message text);
CREATE FUNCTION call(statement text) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
    result text;
BEGIN
    EXECUTE statement INTO result;
    RETURN result;
EXCEPTION WHEN serialization_failure OR deadlock_detected THEN
    RETURN SQLSTATE;
WHEN OTHERS THEN
    INSERT INTO failed VALUES (SQLSTATE, SQLERRM);
    RETURN SQLSTATE;
END $$;
SQL
cat >"$WORK/calls" <<SQL
\\set account random(1, $ACCOUNTS)
\\set n random(1, $KEYS)
SELECT call(format('SELECT debit_once(%s, %L, $DEBIT_AMOUNT)', :account, 'load ' || :n));
SELECT call(format('SELECT consume_once(''load'', %L, %s, 2)', md5(:n::text), :n % $ACCOUNTS + 1));
SELECT call(format('SELECT state FROM run_once(''load'', ''test:v1'', %L, to_jsonb(%L::text), ''effect(jsonb)'')',
    'k' || :n, 'k' || :n));
SQL

# Runs pgbench until it has made calls. On a busy machine, it can spend all of its time on connecting.
make_calls() {
    : >"$WORK/pgbench"
    until grep 'transactions actually processed: [1-9]' "$WORK/pgbench"; do
        "$CLIENT_BIN/pgbench" -n -c 4 -j 2 ${RECONNECT:+--connect} -T "$SECONDS_OF_LOAD" -f "$WORK/calls" \
            >"$WORK/pgbench"
    done
}
# test_under_load SCENARIO STATEMENT...: repeats the statements for as long as four clients make the calls above, and then
# checks the records. With RECONNECT=1, each pgbench transaction has a new session.
test_under_load() {
    local scenario=$1 statement load_pid
    shift
    make_calls &
    load_pid=$!
    while kill -0 "$load_pid" 2>/dev/null; do
        for statement in "$@"; do run -v VERBOSITY=terse -c "$statement" || true; done
    done >"$WORK/errors"
    wait "$load_pid"

    check "$scenario: the statements fail only in a deadlock" '' "$(matching -v 'deadlock detected' "$WORK/errors")"
    check "$scenario: no call has a non-retryable error" '' "$(run -c 'TABLE failed LIMIT 5')"
    check "$scenario: no debit lacks its response" 0 \
        "$(run -c "SELECT count(*) FROM request_result WHERE response ->> 'balance' IS NULL")"
    check "$scenario: no record is incomplete" 0 \
        "$(run -c "SELECT count(*) FROM idempotency_record WHERE state <> 'completed' OR response IS NULL")"
    check "$scenario: balances plus debits minus credits equal the initial total" $((ACCOUNTS * BALANCE)) \
        "$(run -c "SELECT sum(balance) + (SELECT sum((request ->> 'amount')::bigint) FROM request_result)
            - (SELECT sum(amount) FROM processed_message) FROM account")"
    check "$scenario: no effect has run twice" 0 "$(run -c 'SELECT count(*) - count(DISTINCT key) FROM effect')"
    check "$scenario: no effect lacks a record with its response" 0 "$(run -c 'SELECT count(*) FROM effect
        LEFT JOIN idempotency_record ON request_key = key WHERE response IS DISTINCT FROM to_jsonb(n)')"
    check "$scenario: a retry of each debit replays its response" 0 \
        "$(run -c "SELECT count(*)
            FROM request_result AS original, debit_request(account_id, request_key, $DEBIT_AMOUNT) AS retry
            WHERE NOT retry.replayed OR retry.response <> original.response")"
}
create_trigger() { echo "CREATE TRIGGER audit AFTER $1 FOR EACH ROW EXECUTE FUNCTION audit()"; }

test_under_load 'analyzing and vacuuming' \
    'ANALYZE account' 'ANALYZE request_result' 'VACUUM account' 'VACUUM request_result' \
    'ANALYZE idempotency_record' 'VACUUM processed_message'

test_under_load 'creating and dropping triggers' \
    "$(create_trigger 'INSERT ON request_result')" 'DROP TRIGGER audit ON request_result' \
    "$(create_trigger 'UPDATE ON account')" 'DROP TRIGGER audit ON account' \
    "$(create_trigger 'UPDATE ON idempotency_record')" 'DROP TRIGGER audit ON idempotency_record'

test_under_load 'altering tables' \
    'ALTER TABLE account ADD COLUMN extra int DEFAULT 7' 'ALTER TABLE account DROP COLUMN extra' \
    'ALTER TABLE request_result SET (fillfactor = 90)' \
    "ALTER TABLE request_result ADD CONSTRAINT extra CHECK (operation <> '') NOT VALID" \
    'ALTER TABLE request_result DROP CONSTRAINT extra' \
    'ALTER TABLE idempotency_record ADD COLUMN extra text' 'ALTER TABLE idempotency_record DROP COLUMN extra'

test_under_load 'reindexing' \
    'REINDEX TABLE CONCURRENTLY '{request_result,account,idempotency_record} \
    'CREATE INDEX CONCURRENTLY extra ON account (balance)' 'DROP INDEX CONCURRENTLY extra'

RECONNECT=1 test_under_load 'reindexing with new sessions' 'REINDEX TABLE CONCURRENTLY request_result'

test_under_load 'rewriting tables' \
    'VACUUM FULL account' 'CLUSTER request_result USING request_result_pkey' 'VACUUM FULL idempotency_record' \
    'REINDEX TABLE account' 'VACUUM FULL processed_message'

# A committed trigger must fire for every call that begins afterwards.
sql -c 'TRUNCATE audit' -c "$(create_trigger 'INSERT ON request_result')"
debits_before=$(run -c 'SELECT count(*) FROM request_result')
test_under_load 'with a permanent trigger' 'ANALYZE request_result' 'REINDEX TABLE CONCURRENTLY request_result'
new_debits=$(run -c "SELECT count(*) - $debits_before FROM request_result")
check 'the permanent trigger has fired for every new debit' "$new_debits" "$(run -c 'SELECT count(*) FROM audit')"
sql -c 'DROP TRIGGER audit ON request_result'

# Debits continue until autovacuum has processed both tables that they write.
DEBIT="DO \$\$ BEGIN PERFORM debit_once(1, 'more ' || random(), $DEBIT_AMOUNT); END \$\$"
AUTOVACUUM_DONE="SELECT pg_stat_get_autovacuum_count('account'::regclass) > 0
    AND pg_stat_get_autoanalyze_count('request_result'::regclass) > 0"
wait_for t run -c "$DEBIT" -c "$AUTOVACUUM_DONE"
check 'autovacuum has vacuumed account and analyzed request_result' t "$(run -c "$AUTOVACUUM_DONE")"
