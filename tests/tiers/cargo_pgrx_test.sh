# shellcheck shell=bash
# Runs 'cargo pgrx test' on INSTALLATION, a copy of the server, because it replaces the installed files.
# The bindings of the original remain valid.
use_bindings "$PG_CONFIG"
export SERVER_PG_CONFIG=$INSTALLATION PGRX_HOME=$TARGET/pgrx
# shellcheck disable=SC2034 # cluster_stop reads CLUSTER_BIN.
CLUSTER=$(mktemp -d /tmp/idem.XXXXXX) CLUSTER_BIN=$CLIENT_BIN
on_exit cluster_stop
ln -s "pgrx/$MAJOR" "$CLUSTER/data"
options=(--no-default-features --pgdata "$CLUSTER/pgrx")
if is_root; then
    chown "$SERVER_USER:" "$CLUSTER"
    options+=(--runas "$SERVER_USER")
fi
USER=$(id -un) CARGO_TARGET_DIR=$TARGET cargo pgrx test "pg$MAJOR" "${options[@]}"
