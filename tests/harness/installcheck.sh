#!/usr/bin/env bash
# make installcheck: runs the regression files on a running server that has the extension installed.
#
#   tests/harness/installcheck.sh [PG_CONFIG]
#
# Connects using PGHOST, PGPORT and PGUSER, which must be a superuser. Each file runs in a newly created database, named
# by CONTRIB_TESTDB (default: contrib_regression), which is dropped afterwards. Files that would affect the server
# outside that database are skipped. ONLY=pattern selects files by name. Differences are written to regression.diffs.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

die() {
    printf 'error: %s\n' "$*" >&2
    exit 1
}
PG_CONFIG=$(command -v "${1:-pg_config}") || die "PG_CONFIG: ${1:-pg_config} is not a program"
BIN=$("$PG_CONFIG" --bindir)
PG_REGRESS=$("$PG_CONFIG" --pkglibdir)/pgxs/src/test/regress/pg_regress
[ -x "$PG_REGRESS" ] || die "$PG_REGRESS is missing: on Debian, postgresql-server-dev-NN has it"
export DATABASE=${CONTRIB_TESTDB:-contrib_regression}
OUT=target/installcheck
# These variables could affect the test results.
unset PGDATABASE PGOPTIONS PSQLRC PGAPPNAME HARNESS_CLUSTER

sql() { "$BIN/psql" -X -q -A -t -v ON_ERROR_STOP=1 -d postgres "$@"; }

# Matches files to skip: those that use server-wide objects, or prepared transactions, which are disabled by default.
BEYOND='\<(ROLE|USER|DATABASE|TABLESPACE|SYSTEM|PREPARE TRANSACTION)\>|\\[!c]'
mapfile -t FILES < <(cd tests/regress/sql && grep -rLE "$BEYOND" --include='*.sql' . |
    sed 's,^\./,,;s,\.sql$,,' | grep -E -e "${ONLY:-.}" | sort)
[ ${#FILES[@]} -gt 0 ] || die "no regression file has a name that matches '$ONLY'"

[ "$(sql -c "SELECT count(*) FROM pg_available_extensions WHERE name = 'idempotency'")" = 1 ] ||
    die "that server does not have the extension: make install PG_CONFIG=$PG_CONFIG"
# By convention, tests may drop contrib_regression. An existing database of another name may hold real data.
if [ "$DATABASE" != contrib_regression ] &&
    [ "$(sql -v name="$DATABASE" <<<"SELECT count(*) FROM pg_database WHERE datname = :'name'")" != 0 ]; then
    die "database '$DATABASE' exists, and the test would drop it: name one that does not exist"
fi

# Before PostgreSQL 16, pg_regress has no --expecteddir and looks for expected files in the input directory.
expected=()
if [[ $("$PG_REGRESS" --help) = *--expecteddir* ]]; then expected=(--expecteddir=tests/regress); fi
rm -rf "$OUT" regression.diffs
folders=("${FILES[@]%/*}")
mkdir -p "${folders[@]/#/$OUT/results/}"
status=0
PSQL=$BIN/psql "$PG_REGRESS" --launcher=tests/harness/launch.sh --use-existing --dbname="$DATABASE" --bindir="$BIN" \
    --inputdir=tests/regress "${expected[@]}" --outputdir="$OUT" "${FILES[@]}" || status=$?
sql -v name="$DATABASE" <<<'DROP DATABASE IF EXISTS :"name"'
if [ "$status" != 0 ]; then
    cp "$OUT/regression.diffs" .
    die "see regression.diffs"
fi
