#!/usr/bin/env bash
# make shell: opens psql on a temporary server that keeps running, with the extension built from the current sources.
#
#   scripts/shell.sh [--pg N | --pg-config PATH] [PSQL ARGUMENT...]
#   scripts/shell.sh --end     stops and removes these servers for all versions, as 'make clean' does
#
# The first call creates the server and the database 'shell', and later calls reuse them. Each new session loads the
# latest build of the library. If the install script has changed, the extension is dropped and recreated, which deletes
# the data in its tables.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
for library in common setup server cluster build; do
    # shellcheck source=/dev/null
    . "scripts/lib/$library.sh"
done

choose_servers "$@"
# In the bash 3.2 of macOS, an empty array counts as unset.
set -- ${REST[@]+"${REST[@]}"}
[ ${#VERSIONS[@]} -eq 1 ] || die "choose one version"

# The directory name is stable, so that later calls find the server.
kept_server() { printf '/tmp/idem.shell.%s.%s\n' "$(printf '%s' "$ROOT" | cksum | cut -d' ' -f1)" "$1"; }

# adopt FOLDER: makes the functions in cluster.sh use the cluster in FOLDER.
adopt() {
    if [ -L "$1" ] || ! as_server_user test -O "$1"; then
        die "$1 is owned by another user"
    fi
    CLUSTER=$1
    CLUSTER_BIN=$("$(cat "$1/pg_config")" --bindir)
    export CLUSTER_BIN PGHOST=$1/socket PGPORT=5432 PGUSER=postgres
}

if [ "${1:-}" = --end ]; then
    for version in "${ALL_VERSIONS[@]}"; do
        kept=$(kept_server "$version")
        [ -e "$kept/pg_config" ] || continue
        adopt "$kept"
        cluster_stop
        say "removed the PostgreSQL $version server"
    done
    exit
fi

lock_tree
{
    servers_setup
    select_server "${VERSIONS[0]}"
    install_extension "$PG_CONFIG"
} >&2
KEPT_CLUSTER=$(kept_server "$MAJOR")
if [ ! -e "$KEPT_CLUSTER/pg_config" ]; then
    # Removes the server if this script exits before setup is complete.
    on_exit cluster_stop
    cluster_start "$PG_CONFIG"
    printf '%s\n' "$PG_CONFIG" >"$CLUSTER/pg_config"
    # shellcheck disable=SC2034
    CLEANUPS=()
    say "created a server; remove it with: make shell END=1" >&2
fi
adopt "$KEPT_CLUSTER"
if [ "$(cat "$CLUSTER/pg_config")" != "$PG_CONFIG" ]; then
    die "the existing server uses $(cat "$CLUSTER/pg_config"); remove it first with: make shell END=1"
fi
# The server may have stopped, for example after a reboot.
"$CLIENT_BIN/pg_isready" -q || cluster_ctl start -w -t 60 --log "$CLUSTER/server.log" ||
    die "the existing server did not start; remove it with: make shell END=1"

# Uses the schema idempotency, as the manual's examples do.
create_extension() {
    sql -d shell -c 'SET client_min_messages = warning' -c 'DROP EXTENSION IF EXISTS idempotency CASCADE' \
        -c 'CREATE SCHEMA IF NOT EXISTS idempotency' -c 'CREATE EXTENSION idempotency SCHEMA idempotency' \
        -c "COMMENT ON DATABASE shell IS '$script'"
}
# The database comment stores a checksum of the install scripts. If it differs, the extension is recreated.
script=$(cat "$("$PG_CONFIG" --sharedir)"/extension/idempotency--*.sql | cksum)
if [ "$(sql -d postgres -c "SELECT count(*) FROM pg_database WHERE datname = 'shell'")" = 0 ]; then
    sql -d postgres -c 'CREATE DATABASE shell TEMPLATE template0'
    create_extension
elif [ "$(sql -d shell -c "SELECT shobj_description(oid, 'pg_database') FROM pg_database WHERE datname = 'shell'")" != "$script" ]; then
    create_extension
    say "the install script has changed: the extension was recreated, and its tables are empty" >&2
fi
# Releases the build lock, because psql may stay open indefinitely.
exec 9>&-
trap - EXIT
# Programs started from psql use the same database and the server's client binaries.
export PGDATABASE=shell PATH=$CLUSTER_BIN:$PATH
exec "$PSQL" "$@"
