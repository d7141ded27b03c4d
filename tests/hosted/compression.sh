#!/usr/bin/env bash
# Every call compresses a large body with lz4. Neither the caller's transaction nor a dump depends on lz4 afterwards.
. tests/hosted/lib/checks.sh

methods=$(run -c "SELECT enumvals FROM pg_settings WHERE name = 'default_toast_compression'")
[[ $methods = *lz4* ]] || skip 'the server was built without lz4'
check 'the installer succeeds with lz4 as the default' '' "$(run -c 'SET default_toast_compression = lz4' -f "$INSTALLER")"

# A caller whose default is pglz uses every function that stores a body.
PGOPTIONS+=' -c default_toast_compression=pglz'
# The server compresses a row above about 2 kB. Even a limit near max_body_bytes must not exempt the body from lz4.
BODY_BYTES=8192 HIGH_LIMIT=200000000
BODY="to_jsonb(repeat('x', $BODY_BYTES))" TOKEN="md5('t')::uuid"
run <<SQL
INSERT INTO account VALUES (1, 0);
SELECT configure_operation('a:v1', '{"max_request_bytes": $HIGH_LIMIT, "max_response_bytes": $HIGH_LIMIT}');
SELECT FROM unnest('{completed,checkpoint,verdict}'::text[]) AS k, begin_attempt('s', 'a:v1', k, $BODY, '1 microsecond', $TOKEN);
SQL
named run -1 -f - >"$WORK/settings" <<SQL
SELECT FROM run_sql_once('s', 'a:v1', 'run', $BODY, 'SELECT \$1');
SELECT response AS in_effect
  FROM run_sql_once('s', 'a:v1', 'effect', $BODY, 'SELECT current_setting(''default_toast_compression'')');
SELECT FROM reserve_request('s', 'a:v1', 'reserved', $BODY, '0');
SELECT FROM complete_request('s', 'a:v1', 'reserved', $BODY);
SELECT FROM complete_attempt('s', 'a:v1', 'completed', $TOKEN, $BODY);
SELECT FROM checkpoint_attempt('s', 'a:v1', 'checkpoint', $TOKEN, 'p', $BODY);
SELECT FROM reconcile_attempt('s', 'a:v1', 'verdict', 'completed', 'found', $BODY);
SELECT FROM consume_once('s', $TOKEN, 1, 1, $BODY);
SELECT FROM accept_message('s', 'one', $BODY);
SELECT FROM accept_messages('s', '{batch}', ARRAY[$BODY]);
SELECT current_setting('default_toast_compression') AS after;
SQL
check "the caller's setting is unchanged" 'in_effect="pglz" after=pglz' "$(<"$WORK/settings")"
# The calls have stored these numbers of large bodies.
requests=6 large_responses=4 checkpoints=1 messages=3
check 'all bodies use lz4' "method=lz4 count=$((requests + large_responses + checkpoints + messages))" "$(named run -c "
    SELECT method, count(*) FROM (
        SELECT unnest(ARRAY[pg_column_compression(request), pg_column_compression(response), pg_column_compression(recovery_data)])
          FROM idempotency_record
        UNION ALL SELECT pg_column_compression(message) FROM accepted_message
        UNION ALL SELECT pg_column_compression(message) FROM processed_message) AS c (method)
     WHERE method IS NOT NULL GROUP BY 1")"
check 'a dump names lz4 only in one function body' "    RETURN set_config('default_toast_compression', 'lz4', true);" \
    "$(dump | matching -iE "lz4'|compression lz4")"

# The manual of earlier releases advised this statement.
run -c 'ALTER TABLE idempotency_record ALTER COLUMN response SET COMPRESSION lz4'
check "verification and the installer accept a column's own method" '' "$(problems; install)"
