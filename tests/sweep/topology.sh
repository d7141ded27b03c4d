#!/usr/bin/env bash
# topology.sh direct|pgbouncer|pgpool_standby|pgpool_primary COMMAND...: starts a standby of the test's server, and
# runs COMMAND with PGHOST and PGPORT pointing to that pooler. The last word of a Pgpool-II topology names the server
# that gets the reads. SERVER_HOST and STANDBY_HOST are the servers themselves, both on SERVER_PORT.
set -euo pipefail
# shellcheck source=tests/harness/scenario.sh
. "$(dirname "$0")/../harness/scenario.sh"
. tests/harness/standby.sh

# start_pgpool STANDBY_WEIGHT: starts Pgpool-II, which listens only on Unix sockets in WORK.
start_pgpool() {
    cat >"$WORK/pgpool.conf" <<CONF
backend_clustering_mode = 'streaming_replication'
backend_hostname0 = '$PGHOST'
backend_port0 = $PGPORT
backend_weight0 = $((1 - $1))
backend_hostname1 = '$STANDBY'
backend_port1 = $PGPORT
backend_weight1 = $1
sr_check_user = '$PGUSER'
# The setting that the crate's README asks for.
app_name_redirect_preference_list = 'shop:primary'
listen_addresses = ''
pcp_listen_addresses = ''
port = $PGPORT
# Pgpool-II 4.4 has renamed this setting, and each version ignores the other's name.
socket_dir = '$WORK'
unix_socket_directories = '$WORK'
pcp_socket_dir = '$WORK'
pid_file_name = '$WORK/pgpool.pid'
logdir = '$WORK'
pool_passwd = ''
CONF
    touch "$WORK/pcp.conf"
    pgpool --dont-detach --config-file "$WORK/pgpool.conf" --pcp-file "$WORK/pcp.conf" >"$OUT/pgpool.log" 2>&1 19>&- &
    on_exit stop_pgpool $!
    wait_for yes succeeds sql -h "$WORK" -c ''
    check "Pgpool-II sends reads to the chosen server" "$1" "$(sql -h "$WORK" -c 'SELECT count(*) FROM is_standby')"
}
stop_pgpool() { kill -INT "$1" && wait "$1"; }
through_pgpool() {
    start_pgpool "$1"
    PGHOST=$WORK "${@:2}"
}

# Pgpool-II would send the function's call itself to the primary, because it is volatile.
sql -c 'CREATE VIEW is_standby AS SELECT WHERE pg_is_in_recovery()'
create_standby
standby_ctl start
# With the greatest possible lag, a read of an attempt that reaches the standby cannot succeed by luck.
sql -h "$STANDBY" -c 'SELECT pg_wal_replay_pause()' >/dev/null
export SERVER_HOST=$PGHOST SERVER_PORT=$PGPORT STANDBY_HOST=$STANDBY

case $1 in
direct) "${@:2}" ;;
pgbouncer) CLIENTS_INSTALL=1 tests/clients/pgbouncer/pooled "${@:2}" ;;
pgpool_standby) through_pgpool 1 "${@:2}" ;;
pgpool_primary) through_pgpool 0 "${@:2}" ;;
*) die "unknown topology: $1" ;;
esac
