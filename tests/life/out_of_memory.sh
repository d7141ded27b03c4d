#!/usr/bin/env bash
# Calls under an address-space limit: large bodies need at most four times their size, and running out of memory fails
# with 53200 without restarting the server.
. tests/harness/scenario.sh
have prlimit || skip 'limiting the memory of a backend needs prlimit'

new_database memory
sql -c 'ALTER DATABASE memory SET jit = off'
sql >/dev/null <<'SQL'
CREATE EXTENSION idempotency;
CREATE PROCEDURE limit_memory(megabytes bigint) LANGUAGE plpgsql AS $$
BEGIN
    PERFORM find_request('s', 'plain:v1', 'load the library');
    -- Runs prlimit as the server's operating system user, because the test's user may not be allowed to limit a
    -- backend.
    EXECUTE format('COPY (SELECT WHERE false) TO PROGRAM %L', format('prlimit --pid %s --as=%s', pg_backend_pid(),
        1024 * (substring(pg_read_file('/proc/self/status') FROM 'VmSize:\s*(\d+)')::bigint + 1024 * megabytes)));
END $$;
-- The size of each body is about BODY_MB, below.
CREATE TABLE body (shape text, value jsonb);
INSERT INTO body SELECT 'array', jsonb_agg(0) FROM generate_series(1, 250000);
INSERT INTO body SELECT 'object', jsonb_object_agg(n, true) FROM generate_series(1, 220000) AS n;
-- The variant 'retry' differs from 'first' only in /t, which some operations ignore. 'other' has a different body.
CREATE TABLE request AS
SELECT shape, variant,
       jsonb_build_object('t', variant = 'retry', 'v', CASE variant WHEN 'other' THEN value || '{"x": 1}' ELSE value END) AS value
  FROM body, unnest('{first,retry,other}'::text[]) AS variant;
-- Sends one of these requests with its shape as the key, and returns whether the call was a replay.
CREATE FUNCTION send(operation text, shape text, variant text) RETURNS bool LANGUAGE sql AS $$
    SELECT o.replayed FROM request AS r, run_sql_once('s', $1, $2, r.value, 'SELECT 1') AS o WHERE (r.shape, r.variant) = ($2, $3)
$$;
SELECT configure_operation('ignored:v1', '{"ignored_paths": ["/t"], "default_values": {"v": {"*": {"n": 1}}}}');
SELECT configure_operation('redacted:v1', '{"ignored_paths": ["/t"], "keep_request": "redacted", "redacted_request_paths": ["/v/1"]}');
SELECT configure_operation('refusals:v1', '{"save_refusals": true}');
CREATE FUNCTION exhaust(request jsonb) RETURNS jsonb LANGUAGE plpgsql AS $$
BEGIN
    FOR n IN 1 .. 1000000 LOOP
        EXECUTE format('PREPARE p%s AS SELECT', n);
    END LOOP;
    RETURN request;
END $$;
SQL

# within_mb MEGABYTES STATEMENT: runs the statement in a new session whose address space may grow by at most MEGABYTES.
# Prints all results and errors. An error in limit_memory adds a line, so it cannot pass for that of the statement.
within_mb() { run -v ON_ERROR_STOP=0 -v VERBOSITY=sqlstate -c "CALL limit_memory($1)" -c "$2" || true; }
INVALID_PARAMETER='ERROR:  22023'
INVALID_INTEGER='ERROR:  22P02'
OUT_OF_MEMORY='ERROR:  53200'

BODY_MB=3
# Allows for the argument plus four times its size.
ENOUGH_MB=$((BODY_MB + 4 * BODY_MB))
# Allows for the argument, but not for a copy.
NO_COPY_MB=5
# Each of these limits makes a different allocation fail.
SMALL_LIMITS_MB=(1 4 7)
LONG_TEXT_LIMITS_MB=(6 12 18 24 30 36 42 48)
LONG_COMMAND_BYTES=1500000
LONG_ERROR_BYTES=6000000
# The extension's own limits.
MAX_BATCH=10000
MAX_SCOPE_BYTES=255

OVERSIZED_BATCH=$((40 * MAX_BATCH))

check_large_bodies() {
    for access in spi auto; do
        sql -c 'TRUNCATE idempotency_record' -c "ALTER DATABASE memory SET idempotency.table_access = $access"
        for shape in array object; do
            for operation in plain:v1 ignored:v1 redacted:v1; do
                # plain:v1 ignores no path, so its retry must be identical.
                if [ $operation = plain:v1 ]; then retry=first; else retry=retry; fi
                scenario="$access, $operation, $shape"
                check "$scenario: the first call runs" f \
                    "$(within_mb "$ENOUGH_MB" "SELECT send('$operation', '$shape', 'first')")"
                check "$scenario: a retry is replayed" t \
                    "$(within_mb "$ENOUGH_MB" "SELECT send('$operation', '$shape', '$retry')")"
                check "$scenario: a different request is rejected" "$INVALID_PARAMETER" \
                    "$(within_mb "$ENOUGH_MB" "SELECT send('$operation', '$shape', 'other')")"
            done
        done
    done
}

# Two operations get a size limit after they have stored a request: a large one for ignored:v1, and {} for small:v1.
check_lowered_size_limits() {
    sql >/dev/null <<'SQL'
SELECT configure_operation('ignored:v1', '{"max_request_bytes": 100}');
SELECT run_sql_once('s', 'small:v1', 'array', '{}', 'SELECT 1'), configure_operation('small:v1', '{"max_request_bytes": 100}');
SQL
    check 'a request stored under a higher limit is replayed' t \
        "$(within_mb "$ENOUGH_MB" "SELECT send('ignored:v1', 'array', 'retry')")"
    check 'an oversized retry is rejected without being copied' "$INVALID_PARAMETER" \
        "$(within_mb "$NO_COPY_MB" "SELECT send('small:v1', 'array', 'first')")"
}

check_failing_allocations() {
    for mb in "${SMALL_LIMITS_MB[@]}"; do
        check "$mb MB: hashing a large request runs out of memory" "$OUT_OF_MEMORY" \
            "$(within_mb "$mb" "SELECT send('redacted:v1', 'object', 'retry')")"
        check_match "$mb MB: a batch succeeds or runs out of memory" "^($MAX_BATCH|$OUT_OF_MEMORY)$" \
            "$(within_mb "$mb" "SELECT count(*)
                FROM accept_messages('s$mb', ARRAY(SELECT generate_series(1, $MAX_BATCH)::text))")"
        check_match "$mb MB: a batch of debits succeeds or runs out of memory" "^($MAX_BATCH|$OUT_OF_MEMORY)$" \
            "$(within_mb "$mb" "SELECT count(*) FROM debit_batch(array_fill(1, '{$MAX_BATCH}'),
                ARRAY(SELECT '$mb ' || generate_series(1, $MAX_BATCH)), array_fill(1, '{$MAX_BATCH}'))")"
        check_match "$mb MB: an oversized batch is rejected or runs out of memory" \
            "^($INVALID_PARAMETER|$OUT_OF_MEMORY)$" \
            "$(within_mb "$mb" "SELECT accept_messages('s', array_fill(NULL::text, '{$OVERSIZED_BATCH}'))")"
        check "$mb MB: a million open reservations run out of memory" "$OUT_OF_MEMORY" \
            "$(within_mb "$mb" "SELECT count(reserve_request(repeat('s', $MAX_SCOPE_BYTES),
                'plain:v1', n::text, '1')) FROM (SELECT generate_series(1, 1000000)) AS g (n)")"
        for operation in plain:v1 refusals:v1; do
            check "$mb MB, $operation: an effect that exhausts memory fails the call" "$OUT_OF_MEMORY" \
                "$(within_mb "$mb" "SELECT run_once('s', '$operation', 'k', '1', 'exhaust(jsonb)')")"
        done
    done
}

check_long_commands_and_errors() {
    for mb in "${LONG_TEXT_LIMITS_MB[@]}"; do
        check_match "$mb MB: a long command succeeds or runs out of memory" "^(completed|$OUT_OF_MEMORY)$" \
            "$(within_mb "$mb" "SELECT state
                FROM run_sql_once('s', 'plain:v1', 'command $mb', '1', rpad('SELECT 1 --', $LONG_COMMAND_BYTES))")"
        # pgrx copies error messages with allocations that cannot fail gracefully, so the session may end.
        check_match "$mb MB: a long error is reported or runs out of memory" \
            "^($INVALID_INTEGER|$OUT_OF_MEMORY|FATAL:  53200.*)$" \
            "$(within_mb "$mb" "SET log_min_messages = panic;
                SELECT run_sql_once('s', 'plain:v1', 'k', '$LONG_ERROR_BYTES', 'SELECT repeat(''x'', \$1::int)::int')")"
    done
}

check_large_bodies
check_lowered_size_limits
check_failing_allocations
check_long_commands_and_errors
check 'failed calls leave their key free' f "$(run -c "SELECT replayed FROM run_sql_once('s', 'plain:v1', 'k', '1', 'SELECT 1')")"
check 'the server has never crashed' '' "$(matching -E 'terminated by signal|PANIC' "$CLUSTER/server.log")"
