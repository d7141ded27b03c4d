# shellcheck shell=bash
# Helpers for the harness's self-tests, which source this file.

ROOT=$(cd "$(dirname "${BASH_SOURCE[0]}")/../../.." && pwd -P)
WORK=$(mktemp -d)
# The settings of the calling test run must not affect the runs under test.
unset PG_CONFIG MAJOR TEST_SETTING UPGRADE_TO ONLY TIER PG MAKEFLAGS MAKEOVERRIDES
trap 'rm -rf "$WORK"' EXIT

# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/../assertions.sh"

# create_stub_tree: copies tests/run and the harness into a tree with stubs for servers and builds, and sets TREE. Each
# build appends a line to the file 'installs'. The life tier runs any scripts added to the tree's tests/life.
create_stub_tree() {
    local tree=$WORK/tree
    mkdir -p "$tree/tests/life" "$tree/tests/regress/sql" "$tree/src"
    cp "$ROOT/tests/run" "$tree/tests/"
    cp -r "$ROOT"/tests/{harness,conformance} "$tree/tests/"
    cp -r "$ROOT/scripts" "$tree/"
    cat >"$tree/scripts/lib/server.sh" <<'STUB'
choose_servers() {
    VERSIONS=(18)
    if [ "${1:-}" = --pg ]; then shift 2; fi
    REST=("$@")
}
servers_setup() { PG_REGRESS=$ROOT/pg_regress CLIENT_BIN=/no PGHOST=/no PGPORT=1 PGUSER=no; }
select_server() { MAJOR=$1 PG_CONFIG=/no/pg_config; export PG_CONFIG; }
STUB
    cat >"$tree/scripts/lib/build.sh" <<'STUB'
install_extension() { echo "$1" >>"$ROOT/installs"; }
in_root() { (cd "$ROOT" && "$@" 9>&-); }
STUB
    cat >"$tree/scripts/lib/cluster.sh" <<'STUB'
cluster_start() { CLUSTER=$ROOT/cluster; mkdir -p "$CLUSTER"; : >>"$CLUSTER/server.log"; }
cluster_stop() { :; }
cluster_alarms() { return 1; }
with_database() { PGDATABASE=none "$@"; }
extension_template() { :; }
STUB
    cat >"$tree/pg_regress" <<'STUB'
#!/bin/bash
for name; do [[ $name = -* ]] || echo "ok 1 - $name 5 ms"; done
STUB
    chmod +x "$tree/pg_regress"
    TREE=$tree
}
# script NAME STATUS [LINE]: adds a test to the stub tree that prints LINE and exits with STATUS.
script() { printf '#!/bin/bash\necho "%s"\nexit %s\n' "${3:-}" "$2" >"$TREE/tests/life/$1.sh"; }
