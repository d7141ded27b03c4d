#!/usr/bin/env bash
# make bench: what the extension costs, measured side by side with doing it without. A release build,
# a throwaway server with settings of a real one, and the program of tests/bench.
#
#   tests/harness/bench.sh                     on PostgreSQL 18
#   tests/harness/bench.sh --pg 17 --long      growth to ten million records, space after a million
#   tests/harness/bench.sh --only replay,hot   some of the measures; --list tells them
#
# More options are the program's own: --seconds, --clients, --rounds, --accounts, --rows. The table and
# the chart of a whole run are kept in target/bench, or in the folder that BENCH_OUT names.
#
# What needs perf, PgBouncer or Citus is skipped without it; CITUS_BUILD is as in tiers_cluster.sh.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
for library in common setup server cluster build tiers_cluster; do
    # shellcheck source=/dev/null
    . "tests/harness/$library.sh"
done

choose_servers "$@"
set -- "${REST[@]}"
OUT=${BENCH_OUT:-$TARGET/bench}
BENCH=$TARGET/bench-build/release/bench

# The index of the records fits into it: that of ten million has 1 GB.
BUFFERS=512MB
if [[ " $* " = *" --long "* ]]; then BUFFERS=4GB; fi
# What a server in production would have: commits are durable, pages are logged whole after a
# checkpoint. Checkpoints come when a measure asks for one, and autovacuum seldom.
SETTINGS=(
    "shared_buffers = '$BUFFERS'" "effective_cache_size = '2GB'" "random_page_cost = 1.1"
    "max_wal_size = '16GB'" "min_wal_size = '1GB'" "checkpoint_timeout = '1h'"
    "autovacuum_naptime = '10min'" "max_connections = 200"
)

# is_wanted MEASURE
is_wanted() { [[ ${REST[*]} != *--only* || ${REST[*]} = *$1* ]]; }

bench_version() {
    local out=$OUT command=("$BENCH" "${@:2}") pooled=tests/clients/pgbouncer/pooled
    select_server "$1"
    if [ ${#VERSIONS[@]} -gt 1 ]; then out=$OUT/$MAJOR; fi
    install_extension "$PG_CONFIG" --release
    export KEEP_SERVER_LOG=bench-$MAJOR DURABLE=1 CLIENTS_INSTALL=1
    if is_wanted cluster && [ -z "$(citus_is_missing 3>&2)" ]; then
        nodes_start "${SETTINGS[@]}" "shared_buffers = '256MB'"
        logged bench-cluster env NODES="${NODES[*]}" bash tests/bench/cluster.sh
        command+=(--coordinator "$PGHOST")
        # The one server runs beside them.
        # shellcheck disable=SC2034
        CLUSTER=""
    fi
    cluster_start "$PG_CONFIG" "${SETTINGS[@]}"
    command+=(--host "$PGHOST" --port "$PGPORT" --pgbench "$CLIENT_BIN/pgbench" --out "$out"
        --commit "$(git describe --always --dirty 2>/dev/null || true)")
    if is_wanted pooler && ulimit -S -n 12000 && "$pooled" true; then
        # shellcheck disable=SC2016
        command=("$pooled" sh -c '"$@" --pooler "$PGPORT"' sh "${command[@]}")
    fi
    "${command[@]}" 9>&- || STATUS=1
    cluster_stop
    nodes_stop
}

lock_tree
servers_setup
logged bench-build in_root cargo build --release --quiet --locked \
    --manifest-path tests/bench/Cargo.toml --target-dir "$TARGET/bench-build"
case " $* " in *" --list "* | *" --help "*) exec "$BENCH" "$@" --host . --out . ;; esac
STATUS=0
for version in "${VERSIONS[@]}"; do bench_version "$version" "$@"; done
exit "$STATUS"
