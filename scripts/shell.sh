#!/usr/bin/env bash
# make shell: psql on a throwaway server that is kept, with the extension as the sources are now.
#
#   scripts/shell.sh [--pg N | --pg-config PATH] [PSQL ARGUMENT...]
#   scripts/shell.sh --end     stops and removes these servers, of every version; 'make clean' too
#
# The first call makes the server and its database 'shell'. Later calls find them as they were left; a
# session loads the library as it was last built. What the install script made stays as it was made,
# and the extension is created again where the script has changed: DROP EXTENSION takes its tables.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
for library in common setup server cluster build; do
    # shellcheck source=/dev/null
    . "scripts/lib/$library.sh"
done

choose_servers "$@"
set -- "${REST[@]}"
[ ${#VERSIONS[@]} -eq 1 ] || die "choose one version"

# Its place is fixed, so that it is found again.
kept_server() { printf '/tmp/idem.shell.%s.%s\n' "$(printf '%s' "$ROOT" | cksum | cut -d' ' -f1)" "$1"; }

# adopt FOLDER: the cluster of cluster.sh's words is the one in that folder.
adopt() {
    if [ -L "$1" ] || [ "$(stat -c %u "$1")" != "$(as_server_user id -u)" ]; then
        die "$1 belongs to somebody else"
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
        say "the server of PostgreSQL $version is gone"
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
    # Until it is whole it goes with this script.
    on_exit cluster_stop
    cluster_start "$PG_CONFIG"
    printf '%s\n' "$PG_CONFIG" >"$CLUSTER/pg_config"
    # shellcheck disable=SC2034
    CLEANUPS=()
    say "made a server; it stays until: make shell END=1" >&2
fi
adopt "$KEPT_CLUSTER"
if [ "$(cat "$CLUSTER/pg_config")" != "$PG_CONFIG" ]; then
    die "the server that is kept is of $(cat "$CLUSTER/pg_config"); end it first: make shell END=1"
fi
# The machine may have been started again since.
"$CLIENT_BIN/pg_isready" -q || cluster_ctl start -w -t 60 --log "$CLUSTER/server.log" ||
    die "the kept server does not start; end it: make shell END=1"

# In a schema of its own, as the manual's examples call it.
create_extension() {
    sql -d shell -c 'SET client_min_messages = warning' -c 'DROP EXTENSION IF EXISTS idempotency CASCADE' \
        -c 'CREATE SCHEMA IF NOT EXISTS idempotency' -c 'CREATE EXTENSION idempotency SCHEMA idempotency' \
        -c "COMMENT ON DATABASE shell IS '$script'"
}
# The install script that the database was made with; another one asks for another extension.
script=$(cat "$("$PG_CONFIG" --sharedir)"/extension/idempotency--*.sql | cksum)
if [ "$(sql -d postgres -c "SELECT count(*) FROM pg_database WHERE datname = 'shell'")" = 0 ]; then
    sql -d postgres -c 'CREATE DATABASE shell TEMPLATE template0'
    create_extension
elif [ "$(sql -d shell -c "SELECT shobj_description(oid, 'pg_database') FROM pg_database WHERE datname = 'shell'")" != "$script" ]; then
    create_extension
    say "the install script has changed: the extension was created again, its tables are empty" >&2
fi
# The lock is the build's; a shell may stay open for a day.
exec 9>&-
trap - EXIT
# Programs that are started from here connect to the same database, and are of the server's version.
export PGDATABASE=shell PATH=$CLUSTER_BIN:$PATH
exec "$PSQL" "$@"
