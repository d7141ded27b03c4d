#!/usr/bin/env bash
# Runs calls concurrently with REINDEX, CREATE INDEX, DROP INDEX, CLUSTER and VACUUM FULL, all without CONCURRENTLY. A
# plain INSERT ... ON CONFLICT does not fail under these conditions, so no call may fail on either access path. The
# maintenance commands must not fail either.
. tests/harness/scenario.sh
ACCOUNTS=8
BALANCE=1000000
KEYS=1000000
CALLS_PER_CLIENT=100
if [ -n "${LONG:-}" ]; then CALLS_PER_CLIENT=500; fi

new_database rebuilt
sql -v accounts="$ACCOUNTS" -v balance="$BALANCE" <<'SQL'
ALTER DATABASE rebuilt SET deadlock_timeout = '20ms';
CREATE EXTENSION idempotency;
INSERT INTO account SELECT n, :balance FROM generate_series(1, :accounts) AS n;
CREATE TABLE bare (LIKE idempotency_record INCLUDING ALL);
CREATE TABLE effect (key text, n bigint GENERATED ALWAYS AS IDENTITY);
CREATE FUNCTION effect(request jsonb) RETURNS jsonb LANGUAGE sql AS
    'INSERT INTO effect (key) VALUES (request #>> ''{}'') RETURNING to_jsonb(n)';
-- call() runs a statement, and logs any error in this table.
CREATE TABLE failed (code text, message text, statement text);
CREATE FUNCTION call(statement text) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
    result text;
BEGIN
    EXECUTE statement INTO result;
    RETURN result;
EXCEPTION WHEN OTHERS THEN
    INSERT INTO failed VALUES (SQLSTATE, SQLERRM, statement);
    RETURN SQLSTATE;
END $$;
SQL

# define_load NAME FORMAT_ARGUMENTS: writes a pgbench script that builds a statement with format() and runs it.
define_load() {
    printf '%s\n' "\\set account random(1, $ACCOUNTS)" "\\set n random(1, $KEYS)" \
        "SELECT call(format($2));" >"$WORK/$1"
}
define_load insert "'INSERT INTO bare (scope, operation, request_key, state) VALUES (''load'', ''test:v1'', %L, ''completed'')
    ON CONFLICT (scope, operation, request_key) DO NOTHING RETURNING state', :n"
define_load debit "'SELECT debit_once(%s, %L, 1)', :account, 'load ' || :n"
define_load consume "'SELECT consume_once(''load'', %L, %s, 1)', md5(:n::text), :n % $ACCOUNTS + 1"
define_load accept "'SELECT accept_message(''load'', %L)', 'm-' || :n"
define_load request "'SELECT state FROM run_once(''load'', ''test:v1'', %L, to_jsonb(%L::text), ''effect(jsonb)'')',
    'k' || :n, 'k' || :n"
define_load request_with_timeout "'SELECT state FROM run_once(''load'', ''test:v1'', %L, to_jsonb(%L::text), ''effect(jsonb)'',
    wait_timeout => ''10 s'')', 'b' || :n, 'b' || :n"

# test_under_load LOAD STATEMENT...: repeats the statements for as long as four clients run the load.
test_under_load() {
    local load=$1 scenario="$access, $1 during $2" statement pgbench_pid
    shift
    "$CLIENT_BIN/pgbench" -n -c 4 -j 2 -t "$CALLS_PER_CLIENT" -f "$WORK/$load" >/dev/null &
    pgbench_pid=$!
    while kill -0 "$pgbench_pid" 2>/dev/null; do
        for statement in "$@"; do run -c "$statement" || echo "failed: $statement"; done
    done >"$WORK/errors"
    wait "$pgbench_pid"
    check "$scenario: no call fails" '' "$(run -c 'TABLE failed LIMIT 5')"
    check "$scenario: no maintenance command fails" '' "$(head "$WORK/errors")"
}

for access in auto spi; do
    sql -c "ALTER DATABASE rebuilt SET idempotency.table_access = $access"
    # The baseline, a plain INSERT ... ON CONFLICT, does not depend on the access path.
    if [ $access = auto ]; then
        test_under_load insert 'REINDEX TABLE bare' 'CREATE INDEX extra ON bare (created_at)' 'DROP INDEX extra' 'VACUUM FULL bare'
    fi
    test_under_load request 'REINDEX TABLE idempotency_record'
    test_under_load request_with_timeout 'REINDEX TABLE idempotency_record'
    test_under_load debit 'REINDEX TABLE request_result'
    test_under_load debit 'REINDEX TABLE account'
    test_under_load debit 'REINDEX INDEX request_result_pkey' 'REINDEX INDEX account_pkey'
    test_under_load consume 'REINDEX TABLE processed_message'
    test_under_load accept 'REINDEX TABLE accepted_message' 'VACUUM FULL accepted_message'
    test_under_load consume 'REINDEX TABLE account' 'REINDEX TABLE processed_message'
    test_under_load request 'CREATE INDEX extra ON idempotency_record (created_at)' 'DROP INDEX extra'
    test_under_load debit 'CREATE INDEX extra ON request_result (created_at)' 'DROP INDEX extra' \
        'CREATE INDEX extra ON account (balance)' 'DROP INDEX extra'
    test_under_load request 'CLUSTER idempotency_record USING idempotency_record_pkey' 'VACUUM FULL idempotency_record'
    test_under_load debit 'CLUSTER request_result USING request_result_pkey' 'VACUUM FULL account' 'VACUUM FULL request_result'
    test_under_load consume 'VACUUM FULL processed_message' 'CLUSTER account USING account_pkey'
done

# Each debit subtracts 1, and each consumed message adds 1.
check 'money is conserved' $((ACCOUNTS * BALANCE)) \
    "$(run -c 'SELECT sum(balance) + (SELECT count(*) FROM request_result)
        - (SELECT count(*) FROM processed_message) FROM account')"
check 'no effect has run twice' 0 "$(run -c 'SELECT count(*) - count(DISTINCT key) FROM effect')"
check 'no effect lacks a record with its response' 0 "$(run -c 'SELECT count(*) FROM effect
    LEFT JOIN idempotency_record ON request_key = key WHERE response IS DISTINCT FROM to_jsonb(n)')"
