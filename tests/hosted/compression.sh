#!/usr/bin/env bash
# Every call compresses a large body with lz4. Neither the caller's transaction nor a dump depends on lz4 afterwards.
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/lib/checks.sh"

if [ -n "$(output tenant -c 'SET default_toast_compression = lz4')" ]; then
    say 'SKIPPED: the server was built without lz4'
    exit 77
fi
is 'it installs' "$(PGOPTIONS='-c search_path=idempotency -c default_toast_compression=lz4' output tenant -f "$FILE")" ''
export PGOPTIONS='-c search_path=idempotency -c default_toast_compression=pglz'
BODY="to_jsonb(repeat('x', 8192))" TOKEN="md5('t')::uuid"
as tenant -c 'INSERT INTO account VALUES (1, 0)' \
    -c "SELECT configure_operation('a:v1', '{\"max_request_bytes\": 200000000, \"max_response_bytes\": 200000000}')" \
    -c "SELECT FROM unnest('{completed,checkpoint,verdict}'::text[]) AS k, begin_attempt('s', 'a:v1', k, $BODY, '1 microsecond', $TOKEN)"
is "the caller's setting is unchanged" "$(output tenant -1 \
    -c "SELECT FROM run_sql_once('s', 'a:v1', 'run', $BODY, 'SELECT \$1')" \
    -c "SELECT response FROM run_sql_once('s', 'a:v1', 'effect', $BODY, \$\$SELECT current_setting('default_toast_compression')\$\$)" \
    -c "SELECT FROM reserve_request('s', 'a:v1', 'reserved', $BODY, '0')" -c "SELECT FROM complete_request('s', 'a:v1', 'reserved', $BODY)" \
    -c "SELECT FROM complete_attempt('s', 'a:v1', 'completed', $TOKEN, $BODY)" \
    -c "SELECT FROM checkpoint_attempt('s', 'a:v1', 'checkpoint', $TOKEN, 'p', $BODY)" \
    -c "SELECT FROM reconcile_attempt('s', 'a:v1', 'verdict', 'completed', 'found', $BODY)" \
    -c "SELECT FROM consume_once('s', $TOKEN, 1, 1, $BODY)" -c "SELECT FROM accept_message('s', 'one', $BODY)" \
    -c "SELECT FROM accept_messages('s', '{batch}', ARRAY[$BODY])" -c 'SHOW default_toast_compression')" '"pglz" pglz'
is 'all bodies use lz4' "$(output tenant -c "
    SELECT method, count(*)
      FROM (SELECT unnest(ARRAY[pg_column_compression(request), pg_column_compression(response), pg_column_compression(recovery_data)])
              FROM idempotency_record
            UNION ALL SELECT pg_column_compression(message) FROM accepted_message
            UNION ALL SELECT pg_column_compression(message) FROM processed_message) AS c (method)
     WHERE method IS NOT NULL GROUP BY 1")" 'lz4|14'
is 'only the body of one function names lz4 in a dump' "$(dump | grep -i "lz4'\|compression lz4" | xargs -0)" \
    "    RETURN set_config('default_toast_compression', 'lz4', true);"

# The manual of earlier releases advised this statement.
as tenant -c 'ALTER TABLE idempotency_record ALTER COLUMN response SET COMPRESSION lz4'
is "a column's own method is no problem" "$(output tenant -c 'SELECT verify_idempotency()')$(install)" ''
