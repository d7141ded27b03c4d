#!/usr/bin/env bash
# Tests the distribution with the PGXN client's install, load, check and uninstall commands.
. tests/package/helpers.sh
CLIENT=$TARGET/package/pgxnclient
[ -e "$CLIENT/bin/pgxn" ] ||
    python3 -m pip install --quiet --disable-pip-version-check --no-compile --target "$CLIENT" pgxnclient==1.3.2
# These scripts name the interpreter that the package was built with, which may not exist here. If they are not
# executable, the client runs them with its own interpreter.
chmod a-x "$CLIENT"/pgxnclient/libexec/*
pgxn() { PYTHONPATH=$CLIENT python3 "$CLIENT/bin/pgxn" "$1" --pg_config "$PG_CONFIG" "${@:2}" "$SOURCE/"; }

# The client tests this directory for write permission, but the copy of Debian's server does not have it.
mkdir -p "$("$PG_CONFIG" --libdir)"
run_make uninstall
pgxn install
check 'the extension works after pgxn install' "$DEBITED_ONCE" "$(debit_on_new_server)"

cluster_start "$PG_CONFIG"
sql -c 'CREATE DATABASE app TEMPLATE template0'
pgxn load -d app
check 'pgxn load creates the extension' "$DEBITED_ONCE" "$(sql -d app -c "$DEBIT_AND_RETRY")"

# 'pgxn check' runs 'make installcheck'. One regression file is enough.
export ONLY='^account/big_amounts$'
pgxn check
check 'pgxn check leaves no database behind' app "$(sql -c "SELECT datname FROM pg_database WHERE datname !~ '^(postgres|template.)$'")"
check 'pgxn check rejects an existing database' no "$(succeeds pgxn check -d app)"
check 'the rejected database keeps its data' 900 "$(sql -d app -c 'SELECT balance FROM account')"

pgxn uninstall
check 'pgxn uninstall makes the extension unavailable' 0 \
    "$(sql -c "SELECT count(*) FROM pg_available_extensions WHERE name = 'idempotency'")"
