#!/usr/bin/env bash
# When a call is rejected, the server log must not reveal stored data: requests, responses or another scope's keys. The
# log may contain the caller's own statement, and an error's context names the key that the caller passed.
set -euo pipefail
BIN=${PG_BINDIR:-${CLUSTER_BIN:?}}
PSQL=${PSQL:-$BIN/psql}
LOG=${HARNESS_CLUSTER:?}/server.log
run() { "$PSQL" -X -q -A -t -d logged "$@"; }
"$PSQL" -X -q -d postgres -c "ALTER SYSTEM SET log_error_verbosity = 'verbose'" -c "ALTER SYSTEM SET log_min_messages = 'debug1'" \
    -c 'SELECT pg_reload_conf()' -c 'CREATE DATABASE logged TEMPLATE template0' >/dev/null
run -v ON_ERROR_STOP=1 >/dev/null <<'SQL'
CREATE EXTENSION idempotency;
CREATE ROLE idempotency_test_log LOGIN;
INSERT INTO account VALUES (1, 7654321), (2, 1000);
SELECT grant_idempotency('idempotency_test_log', 'use', scopes => '{2,mine}');
CREATE FUNCTION answer(request jsonb) RETURNS jsonb LANGUAGE sql AS $$ SELECT jsonb_build_object('reply', md5('reply')) $$;
SQL
# These statements store the secret values. They succeed, so the server does not log them.
run -v ON_ERROR_STOP=1 >/dev/null <<'SQL'
SELECT debit_once(1, md5('key'), 321);
SELECT state FROM run_once('theirs', 'test:v1', md5('key'), jsonb_build_object('asked', md5('asked')), 'answer(jsonb)');
SELECT state FROM run_once('mine', 'test:v1', 'k', jsonb_build_object('asked', md5('asked')), 'answer(jsonb)');
SELECT accept_message('mine', 'm', jsonb_build_object('asked', md5('asked')));
SELECT state FROM begin_attempt('mine', 'test:v1', 'attempt', jsonb_build_object('asked', md5('asked')), token => md5('token')::uuid);
SQL
before=$(wc -l <"$LOG")
for way in auto spi; do
    run -c "SET idempotency.table_access = '$way'" -f - >/dev/null 2>&1 <<'SQL'
SELECT state FROM run_once('mine', 'test:v1', 'k', '{}', 'answer(jsonb)');
SELECT accept_message('mine', 'm', '{}');
SELECT state FROM begin_attempt('mine', 'test:v1', 'attempt', '{}');
SELECT state FROM complete_attempt('mine', 'test:v1', 'attempt', gen_random_uuid(), '{}');
SELECT debit_once(1, md5('key'), 322);
SET ROLE idempotency_test_log;
SELECT debit_once(1, md5('key'), 321);
SELECT state FROM run_once('theirs', 'test:v1', md5('key'), '{}', 'answer(jsonb)');
SELECT state FROM find_request('theirs', 'test:v1', md5('key'));
SELECT * FROM idempotency_record;
SQL
done
tail -n +"$((before + 1))" "$LOG" >"$HARNESS_CLUSTER/refused.log"
refused=$(grep -c ' ERROR:  ' "$HARNESS_CLUSTER/refused.log" || true)
if [ "$refused" != 18 ]; then
    echo "FAILED: $refused calls were refused, and not 18"
    grep ' ERROR:  ' "$HARNESS_CLUSTER/refused.log"
    exit 1
fi
echo '- eighteen calls are refused'
sed -i -E 's/(CONTEXT:  idempotency scope "[^"]*", operation "[^"]*", key )"[^"]*"$/\1/' "$HARNESS_CLUSTER/refused.log"
for word in key asked reply token; do
    secret=$(printf %s "$word" | md5sum | cut -c 1-32)
    if grep -e "$secret" -e "${secret:0:8}-${secret:8:4}" "$HARNESS_CLUSTER/refused.log"; then
        echo "FAILED: the log tells a stored $word"
        exit 1
    fi
done
if grep -e 7654 "$HARNESS_CLUSTER/refused.log"; then
    echo 'FAILED: the log tells a balance'
    exit 1
fi
echo '- and the log tells no key, request, reply, token or balance'
echo ok
