#!/usr/bin/env bash
# make installcheck: regression files on a server that runs and has the extension installed.
#
#   tests/harness/installcheck.sh [PG_CONFIG]
#
# The server is the one that PGHOST, PGPORT and PGUSER name, as for psql, and the user a superuser. Each file gets a
# database of its own, contrib_regression unless CONTRIB_TESTDB names another, made anew and dropped again. Left
# out are the files that would touch more of the server than that. ONLY=pattern takes the files whose name matches.
# What differs is in regression.diffs.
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
# What would decide a test by accident.
unset PGDATABASE PGOPTIONS PSQLRC PGAPPNAME HARNESS_CLUSTER

sql() { "$BIN/psql" -X -q -A -t -v ON_ERROR_STOP=1 -d postgres "$@"; }

# Roles, settings and other databases are the server's; prepared transactions are off by default.
BEYOND='\<(ROLE|USER|DATABASE|TABLESPACE|SYSTEM|PREPARE TRANSACTION)\>|\\[!c]'
mapfile -t FILES < <(cd tests/regress/sql && grep -rLE "$BEYOND" --include='*.sql' . |
    sed 's,^\./,,;s,\.sql$,,' | grep -E -e "${ONLY:-.}" | sort)
[ ${#FILES[@]} -gt 0 ] || die "no regression file has a name that matches '$ONLY'"

[ "$(sql -c "SELECT count(*) FROM pg_available_extensions WHERE name = 'idempotency'")" = 1 ] ||
    die "that server does not have the extension: make install PG_CONFIG=$PG_CONFIG"
# contrib_regression is anybody's; another name may be a database that somebody needs.
if [ "$DATABASE" != contrib_regression ] &&
    [ "$(sql -v name="$DATABASE" <<<"SELECT count(*) FROM pg_database WHERE datname = :'name'")" != 0 ]; then
    die "database '$DATABASE' exists, and the test would drop it: name one that does not exist"
fi

# Up to 15 it looks for what is expected beside the input, and does not know the option.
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
