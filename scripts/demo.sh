#!/usr/bin/env bash
# 'make demo': demonstrates the extension on a temporary server.
#
#   scripts/demo.sh [--pg 15|16|17|18|19|all] [--pg-config PATH]
#
# tests/demo/transcript.sh runs the statements and checks their results.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
for library in common setup server cluster build; do
    # shellcheck source=/dev/null
    . "scripts/lib/$library.sh"
done

choose_servers "$@"
[ ${#REST[@]} -eq 0 ] || die "unknown argument '${REST[*]}'"
say "idempotency: a short demonstration on a temporary PostgreSQL ${VERSIONS[*]} server."
say "The first run downloads and builds its dependencies (about five minutes); later runs take seconds."
say ""
lock_tree
servers_setup
for version in "${VERSIONS[@]}"; do
    select_server "$version"
    install_extension "$PG_CONFIG"
    cluster_start "$PG_CONFIG"
    sql -c "CREATE DATABASE demo TEMPLATE template0" >/dev/null
    PGDATABASE=demo tests/demo/transcript.sh
    cluster_stop
done
