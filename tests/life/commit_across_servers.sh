#!/usr/bin/env bash
# Runs the regression file of this name with the library in shared_preload_libraries, so that it is loaded before
# postgres_fdw. A rejected COMMIT must still commit nothing on the foreign server.
. tests/harness/scenario.sh
[ -e "$("$PG_CONFIG" --pkglibdir)/postgres_fdw.so" ] || skip 'this server has no postgres_fdw'
run -c "ALTER SYSTEM SET shared_preload_libraries = 'idempotency'"
restart_server fast
new_database servers

# Uses the same psql options as pg_regress. The expected output includes errors.
name=request/commit_across_servers
"$PSQL" -X -a -q <"tests/regress/sql/$name.sql" >"$WORK/output" 2>&1
check 'preloading does not change the output of the regression file' '' \
    "$(differences "tests/regress/expected/$name.out" "$WORK/output")"
