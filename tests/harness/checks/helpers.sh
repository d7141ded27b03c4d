# shellcheck shell=bash
# Words for the checks of the harness itself. Sourced, never run.

ROOT=$(cd "$(dirname "${BASH_SOURCE[0]}")/../../.." && pwd -P)
WORK=$(mktemp -d)
# What the run that called this one was given.
unset PG_CONFIG MAJOR TEST_SETTING ONLY TIER PG MAKEFLAGS MAKEOVERRIDES
trap 'rm -rf "$WORK"' EXIT

# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/../assertions.sh"

# create_stub_tree: a tree with the runner and the harness of this one, whose servers and builds are stubs.
# What would be built is a line in 'installs', and a tier runs what is put into tests/life.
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
# script NAME STATUS [LINE]: a test of the made-up tree.
script() { printf '#!/bin/bash\necho "%s"\nexit %s\n' "${3:-}" "$2" >"$TREE/tests/life/$1.sh"; }
