# shellcheck shell=bash
# Set-up for the logical replication tests in tests/life. Restarts the server with wal_level = logical, loads the
# assertions, and defines run DATABASE ARGUMENT..., which runs psql.
BIN=${PG_BINDIR:-${CLUSTER_BIN:?}}
PSQL=${PSQL:-$BIN/psql}
run() { "$PSQL" -X -q -A -t -v ON_ERROR_STOP=1 -d "$1" "${@:2}" 2>&1; }
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/assertions.sh"
if [ -z "${HARNESS_CLUSTER:-}" ]; then
    echo 'SKIPPED: no cluster of the harness to restart with another wal_level'
    exit 77
fi
for part in pgoutput libpqwalreceiver; do
    if [ ! -e "$("$BIN/pg_config" --pkglibdir)/$part.so" ]; then
        echo "SKIPPED: this server has no $part"
        exit 77
    fi
done
"$PSQL" -X -q -d postgres -c "ALTER SYSTEM SET wal_level = 'logical'"
"$(dirname "${BASH_SOURCE[0]}")/restart.sh"
