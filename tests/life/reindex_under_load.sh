#!/usr/bin/env bash
# Runs calls concurrently with REINDEX, CREATE INDEX, DROP INDEX, CLUSTER and VACUUM FULL, all without CONCURRENTLY. A
# plain INSERT ... ON CONFLICT does not fail under these conditions, so no call may fail on either access path. The
# maintenance commands must not fail either.
set -euo pipefail
BIN=${PG_BINDIR:-${CLUSTER_BIN:?}}
PSQL=${PSQL:-$BIN/psql}
WORK=$(mktemp -d)
trap 'rm -rf "$WORK"' EXIT
# The number of calls in each of the 27 scenarios below.
CALLS=400
if [ -n "${LONG:-}" ]; then CALLS=2000; fi
run() { "$PSQL" -X -q -A -t -v ON_ERROR_STOP=1 -d rebuilt "$@" 2>&1; }
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/../harness/assertions.sh"
"$PSQL" -X -q -d postgres -c 'CREATE DATABASE rebuilt TEMPLATE template0'
run >/dev/null <<'SQL'
CREATE EXTENSION idempotency;
INSERT INTO account SELECT n, 1000000 FROM generate_series(1, 8) AS n;
CREATE TABLE bare (LIKE idempotency_record INCLUDING ALL);
CREATE TABLE effect (key text, n bigint GENERATED ALWAYS AS IDENTITY);
CREATE FUNCTION effect(request jsonb) RETURNS jsonb LANGUAGE sql AS
    'INSERT INTO effect (key) VALUES (request #>> ''{}'') RETURNING to_jsonb(n)';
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
SELECT format('ALTER DATABASE %I SET deadlock_timeout = ''20ms''', current_database()) \gexec
SQL
cat >"$WORK/bare" <<'SQL'
\set n random(1, 1000000)
SELECT call(format('INSERT INTO bare (scope, operation, request_key, state) VALUES (''load'', ''test:v1'', %L, ''completed'') ON CONFLICT (scope, operation, request_key) DO NOTHING RETURNING state', :n));
SQL
cat >"$WORK/debit" <<'SQL'
\set account random(1, 8)
\set n random(1, 1000000)
SELECT call(format('SELECT debit_once(%s, %L, 1)', :account, 'load ' || :n));
SQL
cat >"$WORK/message" <<'SQL'
\set n random(1, 1000000)
SELECT call(format('SELECT consume_once(''load'', %L, %s, 1)', md5(:n::text), :n % 8 + 1));
SQL
cat >"$WORK/accepted" <<'SQL'
\set n random(1, 1000000)
SELECT call(format('SELECT accept_message(''load'', %L)', 'm-' || :n));
SQL
cat >"$WORK/request" <<'SQL'
\set n random(1, 1000000)
SELECT call(format('SELECT state FROM run_once(''load'', ''test:v1'', %L, to_jsonb(%L::text), ''effect(jsonb)'')', 'k' || :n, 'k' || :n));
SQL
cat >"$WORK/bounded" <<'SQL'
\set n random(1, 1000000)
SELECT call(format('SELECT state FROM run_once(''load'', ''test:v1'', %L, to_jsonb(%L::text), ''effect(jsonb)'', wait_timeout => ''10 s'')', 'b' || :n, 'b' || :n));
SQL
# under CALL STATEMENT...: four clients run the pgbench script CALL while the statements run in a loop.
under() {
    local call=$1 statement load
    shift
    run -c 'TRUNCATE failed' >/dev/null
    : >"$WORK/changes"
    "${CLIENT_BIN:-$BIN}/pgbench" -n -c 4 -j 2 -t "$((CALLS / 4))" -f "$WORK/$call" rebuilt >"$WORK/pgbench" 2>&1 &
    load=$!
    while kill -0 "$load" 2>/dev/null; do
        for statement in "$@"; do run -c "$statement" >>"$WORK/changes" || true; done
    done
    wait "$load" || { cat "$WORK/pgbench"; exit 1; }
    check "$call, $access, $1: no call failed" '' "$(run -c 'SELECT code, message, count(*) FROM failed GROUP BY 1, 2 LIMIT 5')"
    check "$call, $access, $1: nor the statement" '' "$(head -n 3 "$WORK/changes")"
}
for access in auto spi; do
    run -c "ALTER DATABASE rebuilt SET idempotency.table_access = '$access'"
    # A plain INSERT ... ON CONFLICT, as the baseline.
    [ "$access" = spi ] || under bare 'REINDEX TABLE bare' 'CREATE INDEX extra ON bare (created_at)' 'DROP INDEX extra' 'VACUUM FULL bare'
    under request 'REINDEX TABLE idempotency_record'
    under bounded 'REINDEX TABLE idempotency_record'
    under debit 'REINDEX TABLE request_result'
    under debit 'REINDEX TABLE account'
    under debit 'REINDEX INDEX request_result_pkey' 'REINDEX INDEX account_pkey'
    under message 'REINDEX TABLE processed_message'
    under accepted 'REINDEX TABLE accepted_message' 'VACUUM FULL accepted_message'
    under message 'REINDEX TABLE account' 'REINDEX TABLE processed_message'
    under request 'CREATE INDEX extra ON idempotency_record (created_at)' 'DROP INDEX extra'
    under debit 'CREATE INDEX extra ON request_result (created_at)' 'DROP INDEX extra' 'CREATE INDEX extra ON account (balance)' 'DROP INDEX extra'
    under request 'CLUSTER idempotency_record USING idempotency_record_pkey' 'VACUUM FULL idempotency_record'
    under debit 'CLUSTER request_result USING request_result_pkey' 'VACUUM FULL account' 'VACUUM FULL request_result'
    under message 'VACUUM FULL processed_message' 'CLUSTER account USING account_pkey'
done
check 'money is conserved' t "$(run -c 'SELECT 8000000 - (SELECT count(*) FROM request_result) + (SELECT count(*) FROM processed_message) = (SELECT sum(balance) FROM account)')"
check 'each effect has its record, once' '0|0' "$(run -c "SELECT count(*) FILTER (WHERE r.response IS DISTINCT FROM to_jsonb(e.n)), count(*) - count(DISTINCT e.key)
    FROM effect AS e LEFT JOIN idempotency_record AS r ON r.request_key = e.key")"
echo ok
