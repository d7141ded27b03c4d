# shellcheck shell=bash
# Set-up and assertions for the scripts of tests/hosted. The role tenant owns the database and has no special privileges.
# shellcheck disable=SC2034
set -euo pipefail
ROOT=$(cd "$(dirname "${BASH_SOURCE[0]}")/../../.." && pwd -P)
FILE=$ROOT/sql/hosted/idempotency.sql
# shellcheck source=/dev/null
. "$ROOT/scripts/lib/common.sh"
# shellcheck source=/dev/null
. "$ROOT/tests/harness/assertions.sh"
WORK=$(mktemp -d)
trap 'rm -rf "$WORK"' EXIT

# as ROLE PSQL_ARGUMENT...: runs psql as ROLE, and fails at the first error.
as() { "$PSQL" -X -q -A -t -v ON_ERROR_STOP=1 -v VERBOSITY=sqlstate -U "$@" 2>&1; }
# output ROLE PSQL_ARGUMENT...: prints all results on one line, with the SQLSTATE in place of an error.
output() { { as "$@" || true; } | sed '/^$/d; s/.*ERROR:  //' | paste -sd ' ' -; }
# is DESCRIPTION ACTUAL EXPECTED
is() {
    if [ "$2" != "$3" ]; then die "$1: got '$2', expected '$3'"; fi
    say "ok: $1"
}
# install [SCHEMA]: runs idempotency.sql with that search_path. Prints the SQLSTATE if it fails.
install() { PGOPTIONS="-c search_path=${1:-idempotency}" output tenant -f "$FILE"; }
new_database() {
    as postgres -d postgres -c "CREATE DATABASE $1 OWNER tenant TEMPLATE template0"
    export PGDATABASE=$1
    as tenant -c 'CREATE SCHEMA idempotency' -c 'GRANT USAGE ON SCHEMA idempotency TO PUBLIC'
}
dump() { "$CLUSTER_BIN/pg_dump" -U tenant "$@" | grep -vE '^\\(un)?restrict '; }
# await_lock [CONDITION]: waits until a session waits for a lock that meets the condition on pg_locks.
await_lock() { wait_for t as tenant -c "SELECT count(*) > 0 FROM pg_locks WHERE NOT granted AND ${1:-true}"; }

as postgres -c 'CREATE ROLE tenant LOGIN' -c 'CREATE ROLE app LOGIN' -c 'CREATE ROLE operator LOGIN'
new_database hosted
