#!/usr/bin/env bash
# The advice of docs/large-tables.md, run as it is printed there, in both editions.
set -euo pipefail
BIN=${PG_BINDIR:-${CLUSTER_BIN:?}}
PSQL=${PSQL:-$BIN/psql}
ROOT=$(dirname "${BASH_SOURCE[0]}")/../..
# shellcheck source=/dev/null
. "$ROOT/tests/harness/assertions.sh"
run() { PGOPTIONS='-c search_path=idempotency -c client_min_messages=warning' "$PSQL" -X -q -A -t -v ON_ERROR_STOP=1 "$@" 2>&1; }
# advice PATTERN: prints the manual's statement whose first line matches.
advice() { awk -v first="$1" '$0 ~ first { found = 1 } found { print } found && /;$/ { exit }' "$ROOT/docs/large-tables.md"; }
bloat() { run -c 'ANALYZE idempotency_record' -c "$(advice '^-- Index bloat')" | awk -F '|' '$1 == "idempotency_record_pkey" { print $3 }'; }
size() { run -c "SELECT pg_relation_size('idempotency_record_pkey')"; }

for edition in extension sql_edition; do
    "$PSQL" -X -q -d postgres -c "CREATE DATABASE $edition TEMPLATE template0"
    export PGDATABASE=$edition
    run -c 'CREATE SCHEMA idempotency'
    if [ $edition = extension ]; then run -c 'CREATE EXTENSION idempotency'; else run -f "$ROOT/sql/hosted/idempotency.sql"; fi
    run -c "$(advice '^ALTER TABLE')"
    # Eight retention periods of ascending keys, of which one in a hundred remains as a tombstone. The last is not purged.
    run >/dev/null <<'SQL'
SELECT configure_operation('a:v1', '{"retention": "1 day"}');
SELECT 'CALL purge_idempotency()', 'VACUUM idempotency_record', format($$
    INSERT INTO idempotency_record (scope, operation, request_key, state, http_status, completed_at)
    SELECT 'shop', 'a:v1', lpad((%s * 2000 + n)::text, 36, '0'), CASE WHEN n %% 100 = 0 THEN 'gone' ELSE 'completed' END,
           CASE WHEN n %% 100 > 0 THEN 200 END, now() - interval '2 days'
      FROM generate_series(1, 2000) AS n$$, period)
  FROM generate_series(1, 8) AS period \gexec
SQL
    estimate=$(bloat) before=$(size)
    run -c "$(advice '^REINDEX')"
    check "$edition: the query reports the bloat, within a quarter of what the rebuild finds" t \
        "$(run -c "SELECT $estimate > 3 AND $estimate / ($before.0 / $(size)) BETWEEN 0.75 AND 1.25")"
    check '  and none after the rebuild' t "$(run -c "SELECT $(bloat) < 1.25")"
    check '  verify_idempotency() finds nothing' '' "$(run -c 'SELECT * FROM verify_idempotency()')"
    dumped=$("${CLIENT_BIN:-$BIN}/pg_dump" --schema-only | grep -c autovacuum_vacuum_scale_factor || true)
    if [ $edition = extension ]; then
        check '  calls still use direct table access' $'completed\ndirect' \
            "$(run -c "SELECT state FROM run_sql_once('shop', 'a:v1', 'k', '1', 'SELECT 2')" -c 'SELECT idempotency_last_table_access()')"
        check '  pg_dump omits the settings' 0 "$dumped"
    else
        check '  pg_dump keeps the settings' 1 "$dumped"
    fi
done
echo ok
