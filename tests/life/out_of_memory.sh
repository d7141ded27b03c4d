#!/usr/bin/env bash
# Calls under an address-space limit: large bodies need at most four times their size, and running out of memory fails
# with 53200 without restarting the server.
set -euo pipefail
BIN=${PG_BINDIR:-${CLUSTER_BIN:?}}
PSQL=${PSQL:-$BIN/psql}
LOG=${HARNESS_CLUSTER:?}/server.log
if ! command -v prlimit >/dev/null; then
    echo 'SKIPPED: limiting the memory of a backend needs prlimit'
    exit 77
fi
run() { "$PSQL" -X -q -A -t -v VERBOSITY=sqlstate -d memory "$@" 2>&1; }
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/../harness/assertions.sh"
check_survives() { # DESCRIPTION PATTERN OUTPUT: the whole output matches, and the server has not crashed
    check_match "$1" "^($2)\$" "$3"
    if grep -E 'terminated by signal|PANIC' "$LOG"; then exit 1; fi
}
# limited MEGABYTES STATEMENT: runs the statement in a new session whose address space may grow by at most MEGABYTES.
limited() { run -c "CALL limit_memory($1)" -c "$2" || true; }

"$PSQL" -X -q -d postgres -c 'CREATE DATABASE memory TEMPLATE template0' -c 'ALTER DATABASE memory SET jit = off'
run -v ON_ERROR_STOP=1 -o /dev/null <<'SQL'
CREATE EXTENSION idempotency;
CREATE PROCEDURE limit_memory(megabytes bigint) LANGUAGE plpgsql AS $$
BEGIN
    PERFORM find_request('s', 'plain:v1', 'load the library');
    -- Runs prlimit as the server's operating system user, because the test's user may not be allowed to limit a
    -- backend.
    EXECUTE format('COPY (SELECT WHERE false) TO PROGRAM %L', format('prlimit --pid %s --as=%s', pg_backend_pid(),
        1024 * (substring(pg_read_file('/proc/self/status') FROM 'VmSize:\s*(\d+)')::bigint + 1024 * megabytes)));
END $$;
-- Each body is about 3 MB.
CREATE TABLE body (shape text, value jsonb);
INSERT INTO body SELECT 'array', jsonb_agg(0) FROM generate_series(1, 250000);
INSERT INTO body SELECT 'object', jsonb_object_agg(n, true) FROM generate_series(1, 220000) AS n;
CREATE TABLE request AS
SELECT shape, variant, jsonb_build_object('t', variant = 'retry', 'v', CASE variant WHEN 'other' THEN value || '{"x": 1}' ELSE value END) AS value
  FROM body, unnest('{first,retry,other}'::text[]) AS variant;
CREATE FUNCTION send(operation text, shape text, variant text) RETURNS bool LANGUAGE sql AS $$
    SELECT o.replayed FROM request AS r, run_sql_once('s', $1, $2, r.value, 'SELECT 1') AS o WHERE (r.shape, r.variant) = ($2, $3)
$$;
SELECT define_operation('ignored:v1', ignored_paths => '{/t}', default_values => '{"v": {"*": {"n": 1}}}');
SELECT define_operation('redacted:v1', ignored_paths => '{/t}', keep_request => 'redacted', redacted_request_paths => '{/v/1}');
SELECT define_operation('refusals:v1', save_refusals => true);
CREATE FUNCTION exhaust(request jsonb) RETURNS jsonb LANGUAGE plpgsql AS $$
BEGIN
    FOR n IN 1 .. 1000000 LOOP
        EXECUTE format('PREPARE p%s AS SELECT', n);
    END LOOP;
    RETURN request;
END $$;
SQL

# The 15 MB limit allows for the 3 MB argument plus four times its size.
for access in spi auto; do
    run -c 'TRUNCATE idempotency_record' -c "ALTER DATABASE memory SET idempotency.table_access = $access"
    for shape in array object; do
        for operation in plain ignored redacted; do
            retry=retry
            if [ $operation = plain ]; then retry=first; fi
            what="$access, $operation $shape"
            check_survives "$what: first call" f "$(limited 15 "SELECT send('$operation:v1', '$shape', 'first')")"
            check_survives "$what: replay" t "$(limited 15 "SELECT send('$operation:v1', '$shape', '$retry')")"
            check_survives "$what: mismatch" 'ERROR:  22023' "$(limited 15 "SELECT send('$operation:v1', '$shape', 'other')")"
        done
    done
done
run -o /dev/null -c "SELECT alter_operation('ignored:v1', max_request_bytes => 100)" \
    -c "SELECT run_sql_once('s', 'small:v1', 'array', '{}', 'SELECT 1'), define_operation('small:v1', max_request_bytes => 100)"
check_survives 'a request stored under a higher limit replays' t "$(limited 15 "SELECT send('ignored:v1', 'array', 'retry')")"
check_survives 'an oversized retry is not copied' 'ERROR:  22023' "$(limited 5 "SELECT send('small:v1', 'array', 'first')")"

# Each limit makes a different allocation fail.
OUT='ERROR:  53200'
for megabytes in 1 4 7; do
    check_survives "$megabytes MB: digest" "$OUT" "$(limited $megabytes "SELECT send('redacted:v1', 'object', 'retry')")"
    check_survives "$megabytes MB: batch" "$OUT|10000" "$(limited $megabytes "
        SELECT count(*) FROM accept_messages('s$megabytes', ARRAY(SELECT generate_series(1, 10000)::text))")"
    check_survives "$megabytes MB: oversized array" "$OUT|ERROR:  22023" "$(limited $megabytes "
        SELECT accept_messages('s', array_fill(NULL::text, '{400000}'))")"
    check_survives "$megabytes MB: open reservations" "$OUT" "$(limited $megabytes "
        SELECT count(reserve_request(repeat('s', 255), 'plain:v1', n::text, '1')) FROM (SELECT generate_series(1, 1000000)) AS g (n)")"
    for operation in plain refusals; do
        check_survives "$megabytes MB: an effect exhausts memory ($operation)" "$OUT" "$(limited $megabytes "
            SELECT run_once('s', '$operation:v1', 'k', '1', 'exhaust(jsonb)')")"
    done
done
for megabytes in $(seq 6 6 48); do
    check_survives "$megabytes MB: long command" "$OUT|completed" "$(limited "$megabytes" "
        SELECT state FROM run_sql_once('s', 'plain:v1', 'command $megabytes', '1', rpad('SELECT 1 --', 1500000))")"
    # pgrx copies error messages with allocations that cannot fail gracefully, so the session may end.
    check_survives "$megabytes MB: long error message" "$OUT|ERROR:  22P02|FATAL:  53200.*" "$(limited "$megabytes" "
        SET log_min_messages = panic; SELECT run_sql_once('s', 'plain:v1', 'k', '6000000', 'SELECT repeat(''x'', \$1::int)::int')")"
done
check_survives 'failed calls leave their key free' f "$(run -c "SELECT replayed FROM run_sql_once('s', 'plain:v1', 'k', '1', 'SELECT 1')")"
echo ok
