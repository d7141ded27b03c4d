#!/usr/bin/env bash
# The statements printed in docs/large-tables.md work in both editions: the query estimates an index's bloat, REINDEX
# removes it, and the autovacuum settings do not affect calls.
. tests/harness/scenario.sh
export PGOPTIONS='-c search_path=idempotency -c client_min_messages=warning'
RETENTION_PERIODS=8
KEYS_PER_PERIOD=2000
KEYS_PER_TOMBSTONE=100
# The length of a UUID.
KEY_LENGTH=36
# The page advises REINDEX above this bloat.
BLOAT_THRESHOLD=3
# The relative error that the estimate may have.
TOLERANCE=0.25
# run_documented PATTERN: runs the page's statement whose first line matches. Fails if there is none.
run_documented() {
    awk -v first_line="$1" '
        $0 ~ first_line { found = 1 }
        found { print; if (/;$/) exit }
        END { exit !found }' docs/large-tables.md | run
}
# The query's third column is the ratio of an index's size to the size that it needs.
estimated_bloat() {
    run -c 'ANALYZE idempotency_record'
    run_documented '^-- Index bloat' | grep '^idempotency_record_pkey|' | cut -d '|' -f 3
}
index_size() { run -c "SELECT pg_relation_size('idempotency_record_pkey')"; }

for edition in extension sql_edition; do
    new_database $edition
    run -c 'CREATE SCHEMA idempotency'
    if [ $edition = extension ]; then run -c 'CREATE EXTENSION idempotency'; else run -f sql/hosted/idempotency.sql; fi
    run_documented '^ALTER TABLE'
    # The keys ascend, and some remain as tombstones. The last period is not purged.
    sql >/dev/null <<SQL
SELECT configure_operation('a:v1', '{"retention": "1 day"}');
SELECT 'CALL purge_idempotency()', 'VACUUM idempotency_record', format(\$\$
    INSERT INTO idempotency_record (scope, operation, request_key, state, http_status, completed_at)
    SELECT 'shop', 'a:v1', lpad((%s * $KEYS_PER_PERIOD + n)::text, $KEY_LENGTH, '0'),
           CASE WHEN n %% $KEYS_PER_TOMBSTONE = 0 THEN 'gone' ELSE 'completed' END,
           CASE WHEN n %% $KEYS_PER_TOMBSTONE > 0 THEN 200 END, now() - interval '2 days'
      FROM generate_series(1, $KEYS_PER_PERIOD) AS n\$\$, period)
  FROM generate_series(1, $RETENTION_PERIODS) AS period \\gexec
SQL

    estimate=$(estimated_bloat)
    size_before=$(index_size)
    run_documented '^REINDEX'
    check "$edition: the estimated bloat is high, and close to the factor by which REINDEX shrinks the index" t \
        "$(run -c "SELECT $estimate > $BLOAT_THRESHOLD
            AND $estimate / ($size_before::numeric / $(index_size)) BETWEEN 1 - $TOLERANCE AND 1 + $TOLERANCE")"
    check "$edition: the query reports no bloat after REINDEX" t \
        "$(run -c "SELECT $(estimated_bloat) < 1 + $TOLERANCE")"
    check "$edition: verify_idempotency() finds no problem" '' "$(run -c 'SELECT * FROM verify_idempotency()')"

    dumped_settings=$("$CLIENT_BIN/pg_dump" --schema-only | matching -c autovacuum_vacuum_scale_factor)
    if [ $edition = extension ]; then
        check "$edition: calls still use direct table access" $'completed\ndirect' \
            "$(run -c "SELECT state FROM run_sql_once('shop', 'a:v1', 'k', '1', 'SELECT 2')" \
                -c 'SELECT idempotency_last_table_access()')"
        check "$edition: pg_dump omits the autovacuum settings" 0 "$dumped_settings"
    else
        check "$edition: pg_dump keeps the autovacuum settings" 1 "$dumped_settings"
    fi
done
