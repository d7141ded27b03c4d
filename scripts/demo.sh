#!/usr/bin/env bash
# 'make demo': sets up a throwaway server with the extension and shows it at work.
#
#   scripts/demo.sh [--pg 15|16|17|18|all] [--pg-config PATH]
#
# What is shown, and checked, is in transcript.sh.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
for library in common setup server cluster build; do
    # shellcheck source=/dev/null
    . "scripts/lib/$library.sh"
done

choose_servers "$@"
[ ${#REST[@]} -eq 0 ] || die "the demo does not know '${REST[*]}'"
say "idempotency: a short demonstration on a throwaway PostgreSQL ${VERSIONS[*]}."
say "The first run fetches and builds what it needs (some two to five minutes); later runs take seconds."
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
