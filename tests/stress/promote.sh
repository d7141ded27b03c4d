#!/usr/bin/env bash
# Fails over the harness's server: creates a synchronous standby, stops the primary abruptly, and promotes the standby
# in its place. Every commit that was acknowledged to a client has reached the standby by then.
#
# promote.sh DATABASE ACCOUNT stops the standby first, terminates a debit on a new account while its commit waits, and
# fails if the retry is acknowledged. After the promotion that debit must run again, exactly once.
. tests/harness/scenario.sh
: "${HARNESS_CLUSTER:?is set by the harness}"

# The data and WAL directories may be symbolic links to separate file systems.
data=$(realpath "$CLUSTER/data")
wal=$(realpath "$data/pg_wal")
standby=$data.standby
options=()
if [ "$wal" != "$data/pg_wal" ]; then options=(--waldir "$wal.standby"); fi

database=${1:-postgres} account=${2:-}
debit="SELECT replayed, response FROM debit_request($account, 'unreplicated', 100)"

ask() { PGOPTIONS='-c statement_timeout=0 -c lock_timeout=0' sql -d "$database" "$@"; }
on_standby() {
    as_server_user env -i PATH=/usr/bin:/bin LC_ALL=C "$CLUSTER_BIN/pg_ctl" --pgdata "$standby" "$@" \
        >>"$CLUSTER/pg_ctl.log" 2>&1 </dev/null
}
await() { wait_for t ask -c "$1"; }
give_up() {
    [ -e "$standby" ] || return 0
    on_standby stop -m immediate || true
    rm -rf "$standby" "$wal.standby"
    ask -c 'ALTER SYSTEM RESET synchronous_standby_names' -c 'SELECT pg_reload_conf()' >/dev/null || true
}
on_exit give_up

retry_unreplicated_debit() {
    local first waiting="FROM pg_stat_activity WHERE application_name = 'unreplicated' AND wait_event = 'SyncRep'"
    PGAPPNAME=unreplicated ask -c "$debit" >&2 || true &
    first=$!
    await "SELECT count(*) = 1 $waiting"
    ask -c "SELECT pg_terminate_backend(pid, 10000) $waiting" >/dev/null
    wait "$first"
    check_match 'the retry of an unreplicated debit is rejected' 'waiting for synchronous replication' \
        "$(fails ask -c 'SET idempotency.wait_timeout = 0' -c "$debit")"
}

# The server may still be recovering from the previous fault.
await 'SELECT true'
if [ -n "$account" ]; then ask -c "INSERT INTO account VALUES ($account, 1000)"; fi
as_server_user env -i PATH=/usr/bin:/bin LC_ALL=C "$CLUSTER_BIN/pg_basebackup" --host "$PGHOST" --port "$PGPORT" \
    --username "$PGUSER" --pgdata "$standby" --write-recovery-conf --checkpoint fast --no-sync "${options[@]}" >&2
# The standby accepts no connections until it is promoted, because clients would get read-only errors.
on_standby start -w -t 60 --log "$CLUSTER/server.log" -o '-c port=5433 -c hot_standby=off'
# From here on, a commit is acknowledged only after the standby has it.
ask -c "ALTER SYSTEM SET synchronous_standby_names = '*'" -c 'SELECT pg_reload_conf()' >/dev/null
await "SELECT count(*) = 1 FROM pg_stat_replication WHERE sync_state = 'sync'"
# Commits begin to wait only when the checkpointer has reloaded the setting, which it does before a checkpoint.
ask -c CHECKPOINT
await "SELECT flush_lsn >= '$(ask -c 'SELECT pg_current_wal_lsn()')' FROM pg_stat_replication"
# The clients commit for a while with the standby attached.
sleep 0.3

if [ -n "$account" ]; then
    on_standby stop -m fast -w -t 30
    retry_unreplicated_debit
    cluster_ctl stop -m immediate -w -t 30
else
    cluster_ctl stop -m immediate -w -t 30
    on_standby stop -m fast -w -t 30
fi
rm -rf "$data" "$wal"
mv "$standby" "$data"
if [ ${#options[@]} -gt 0 ]; then
    mv "$wal.standby" "$wal"
    ln -sfn "$wal" "$data/pg_wal"
fi
cluster_ctl start -w -t 60 --log "$CLUSTER/server.log" -o '-c hot_standby=off'
cluster_ctl promote -w -t 60
if [ -n "$account" ]; then
    await 'SELECT true'
    check 'after the failover, the lost debit runs again' 'f|{"balance": 900}' "$(ask -c "$debit")"
fi
