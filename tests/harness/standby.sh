# shellcheck shell=bash
# A streaming standby of the test's server. STANDBY is its directory, and the host to connect to. Requires scenario.sh.
STANDBY=$(mktemp -d /tmp/idem.XXXXXX)
on_exit rm -rf "$STANDBY"

standby_ctl() { CLUSTER=$STANDBY cluster_ctl "$@" -w -t 60 --log "$STANDBY/server.log"; }
# create_standby: takes the base backup. Start the standby with 'standby_ctl start'.
create_standby() {
    [[ -x $CLUSTER_BIN/pg_basebackup && -e $("$PG_CONFIG" --pkglibdir)/libpqwalreceiver.so ]] ||
        skip 'a standby needs pg_basebackup and the WAL receiver'
    if is_root; then chown "$SERVER_USER:" "$STANDBY"; fi
    as_server_user "$CLUSTER_BIN/pg_basebackup" --pgdata "$STANDBY/data" --write-recovery-conf --checkpoint fast --no-sync
    echo "unix_socket_directories = '$STANDBY'" >>"$STANDBY/data/postgresql.conf"
    on_exit standby_ctl stop -m immediate
}
