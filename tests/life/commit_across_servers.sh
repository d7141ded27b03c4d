#!/usr/bin/env bash
# Runs the regression file of this name with the library in shared_preload_libraries, so that it is loaded before
# postgres_fdw. A rejected COMMIT must still commit nothing on the foreign server.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
BIN=${PG_BINDIR:-${CLUSTER_BIN:?}}
PSQL=${PSQL:-$BIN/psql}
WORK=$(mktemp -d)
trap 'rm -rf "$WORK"' EXIT
if [ -z "${HARNESS_CLUSTER:-}" ]; then
    echo 'SKIPPED: no cluster of the harness to restart with another library'
    exit 77
fi
if [ ! -e "$("$BIN/pg_config" --pkglibdir)/postgres_fdw.so" ]; then
    echo 'SKIPPED: this server has no postgres_fdw'
    exit 77
fi
"$PSQL" -X -q -d postgres -c "ALTER SYSTEM SET shared_preload_libraries = 'idempotency'"
tests/harness/restart.sh
name=request/commit_across_servers
"$PSQL" -X -q -d postgres -c 'CREATE DATABASE servers TEMPLATE template0'
# Uses the same psql options as pg_regress, so that the output matches the expected file.
"$PSQL" -X -a -q -d servers <"tests/regress/sql/$name.sql" >"$WORK/got" 2>&1
diff "tests/regress/expected/$name.out" "$WORK/got"
