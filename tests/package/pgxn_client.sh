#!/usr/bin/env bash
# Tests the distribution with the PGXN client's install, load, check and uninstall commands.
set -euo pipefail
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/helpers.sh"
CLIENT=$TARGET/package/pgxnclient
[ -e "$CLIENT/bin/pgxn" ] || python3 -m pip install --quiet --disable-pip-version-check --target "$CLIENT" pgxnclient==1.3.2
# These scripts name the interpreter that the package was built with, which may not exist here. If they are not
# executable, the client runs them with its own interpreter.
chmod a-x "$CLIENT"/pgxnclient/libexec/*
pgxn() {
    local word=$1
    shift
    PYTHONPATH=$CLIENT python3 "$CLIENT/bin/pgxn" "$word" --pg_config "$PG_CONFIG" "$@" "$SOURCE/"
}

# The client tests this directory for write permission, but the copy of Debian's server does not have it.
mkdir -p "$("$PG_CONFIG" --libdir)"
in_source uninstall
pgxn install
check 'pgxn install' "$EXPECTED" "$(main_job)"
cluster_start "$PG_CONFIG"
sql -c 'CREATE DATABASE app TEMPLATE template0'
pgxn load -d app
check 'pgxn load' "$EXPECTED" "$(sql -d app -c "$JOB")"
ONLY='^account/big_amounts$' pgxn check
check 'pgxn check leaves no database behind' app "$(sql -c "SELECT datname FROM pg_database WHERE datname !~ '^(postgres|template.)$'")"
check 'pgxn check drops no database of yours' refused "$(ONLY='^account/big_amounts$' pgxn check -d app >/dev/null 2>&1 || echo refused)"
check '  which is still there' 900 "$(sql -d app -c 'SELECT balance FROM account')"
pgxn uninstall
check 'pgxn uninstall' 0 "$(sql -c "SELECT count(*) FROM pg_available_extensions WHERE name = 'idempotency'")"
cluster_stop
