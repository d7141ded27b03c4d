#!/usr/bin/env bash
# Makes a standby of the server that the harness has started, lets the server die, and promotes the standby in its
# place. Whatever a client was told is on the standby by then.
set -euo pipefail
: "${HARNESS_CLUSTER:?is set by the harness}"
HERE=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd -P)
for library in common cluster; do
    # shellcheck source=/dev/null
    . "$HERE/../../scripts/lib/$library.sh"
done
: "${CLIENT_BIN:?}" "${PSQL:?}"

# A data folder may be a link to a disk of its own, and its WAL to another.
data=$(realpath "$CLUSTER/data")
wal=$(realpath "$data/pg_wal")
standby=$data.standby
options=()
if [ "$wal" != "$data/pg_wal" ]; then options=(--waldir "$wal.standby"); fi

ask() { PGOPTIONS='-c statement_timeout=0 -c lock_timeout=0' sql -d postgres "$@"; }
on_standby() {
    as_server_user env -i PATH=/usr/bin:/bin LC_ALL=C "$CLUSTER_BIN/pg_ctl" --pgdata "$standby" "$@" \
        >>"$CLUSTER/pg_ctl.log" 2>&1 </dev/null
}
await() { # until STATEMENT answers t
    local tries
    for tries in $(seq 200); do
        if [ "$(ask -c "$1" || true)" = t ]; then return; fi
        sleep 0.05
    done
    die "after $tries tries: $1"
}
give_up() {
    [ -e "$standby" ] || return 0
    on_standby stop -m immediate || true
    rm -rf "$standby" "$wal.standby"
    ask -c 'ALTER SYSTEM RESET synchronous_standby_names' -c 'SELECT pg_reload_conf()' >/dev/null || true
}
on_exit give_up

# The fault before this one may have left it recovering.
await 'SELECT true'
as_server_user env -i PATH=/usr/bin:/bin LC_ALL=C "$CLUSTER_BIN/pg_basebackup" --host "$PGHOST" --port "$PGPORT" \
    --username "$PGUSER" --pgdata "$standby" --write-recovery-conf --checkpoint fast --no-sync "${options[@]}" >&2
# Nobody is let in before it is promoted: a client would be told that it can only read.
on_standby start -w -t 60 --log "$CLUSTER/server.log" -o '-c port=5433 -c hot_standby=off'
# From now on a commit is acknowledged when the standby has it.
ask -c "ALTER SYSTEM SET synchronous_standby_names = '*'" -c 'SELECT pg_reload_conf()' >/dev/null
await "SELECT count(*) = 1 FROM pg_stat_replication WHERE sync_state = 'sync'"
sleep 0.1
await "SELECT flush_lsn >= '$(ask -c 'SELECT pg_current_wal_lsn()')' FROM pg_stat_replication"
sleep 0.3

cluster_ctl stop -m immediate -w -t 30
on_standby stop -m fast -w -t 30
rm -rf "$data" "$wal"
mv "$standby" "$data"
if [ ${#options[@]} -gt 0 ]; then
    mv "$wal.standby" "$wal"
    ln -sfn "$wal" "$data/pg_wal"
fi
cluster_ctl start -w -t 60 --log "$CLUSTER/server.log" -o '-c hot_standby=off'
cluster_ctl promote -w -t 60
