# shellcheck shell=bash
# Temporary servers. Each has a data directory created by mktemp, listens only on a Unix socket, and is removed when the
# run ends for any reason.
#
#   cluster_start PG_CONFIG [SETTING=VALUE...]   sets and exports PGHOST, PGPORT, PGUSER
#   cluster_stop                                 stops and removes the running cluster
#   KEPT_CLUSTER=/tmp/name cluster_start ...     starts a cluster in that directory that outlives the script
#   SERVER_PROGRAM=/path cluster_start ...       runs that program in place of postgres
#   INITDB_TEMPLATE=/path cluster_start ...      copies that data directory, which is faster than initdb
#   with_database COMMAND...                     runs COMMAND with PGDATABASE set to a new copy of TEMPLATE
#   extension_template                           creates the template 'extension', with the extension in schema public
#   cluster_ctl restart -m immediate -w          runs pg_ctl on the running cluster
#   sql [ARGUMENT...]                            runs psql with unaligned output, stopping at the first error

# The scripts in tests/life also source this file, and use the cluster that the harness has started for them.
CLUSTER=${HARNESS_CLUSTER:-}

cluster_start() {
    local pg_config=$1 setting
    shift
    [ -z "$CLUSTER" ] || die "a cluster is already running in this script"
    CLUSTER_BIN=$("$pg_config" --bindir)
    as_server_user test -x "$CLUSTER_BIN/postgres" || die \
        "user '$(as_server_user id -un)' cannot access $CLUSTER_BIN, and PostgreSQL cannot run as root"
    # Short on purpose: a socket's path must stay below 107 bytes.
    if [ -n "${KEPT_CLUSTER:-}" ]; then
        # Fails if the directory already exists.
        mkdir "$KEPT_CLUSTER"
        CLUSTER=$KEPT_CLUSTER
    else
        CLUSTER=$(mktemp -d /tmp/idem.XXXXXX)
        on_exit cluster_stop
    fi
    mkdir "$CLUSTER/data" "$CLUSTER/socket"
    chmod 755 "$CLUSTER"
    chmod 700 "$CLUSTER/data"
    if [ -n "${INITDB_TEMPLATE:-}" ]; then cp -R "$INITDB_TEMPLATE"/* "$CLUSTER/data"; fi
    if is_root; then chown -R "$SERVER_USER:" "$CLUSTER"; fi

    # The locale of the databases is C, so that the sort order is the same on every machine.
    [ -n "${INITDB_TEMPLATE:-}" ] ||
        as_server_user env -i PATH=/usr/bin:/bin LC_ALL=C "$CLUSTER_BIN/initdb" --pgdata "$CLUSTER/data" \
            --username postgres --auth trust --encoding UTF8 --locale C --no-sync \
            >"$CLUSTER/initdb.log" 2>&1 9>&- || {
        cat "$CLUSTER/initdb.log" >&2
        die "initdb failed"
    }
    {
        printf '%s\n' "listen_addresses = ''" "unix_socket_directories = '$CLUSTER/socket'" \
            "max_connections = 100" "max_prepared_transactions = 10" "timezone = 'UTC'" \
            "log_checkpoints = off" "log_line_prefix = '%m [%p] %q%a %d '" "shared_buffers = '64MB'"
        # The data is temporary, so it need not survive an operating system crash.
        if [ "${DURABLE:-0}" != 1 ]; then
            printf '%s\n' "fsync = off" "full_page_writes = off"
        fi
        for setting in "$@"; do printf '%s\n' "$setting"; done
    } >>"$CLUSTER/data/postgresql.conf"

    export PGHOST=$CLUSTER/socket PGPORT=5432 PGUSER=postgres PGDATABASE=postgres
    # tests/life restarts and crashes the server: it needs the cluster's directory and programs.
    export HARNESS_CLUSTER=$CLUSTER CLUSTER_BIN
    cluster_ctl start -w -t 60 --log "$CLUSTER/server.log" ${SERVER_PROGRAM:+-p "$SERVER_PROGRAM"} || {
        tail -n 30 "$CLUSTER/server.log" >&2
        die "the temporary server did not start"
    }
}

# Uses a minimal environment, because RUST_BACKTRACE would put backtraces into DETAIL.
cluster_ctl() {
    as_server_user env -i PATH=/usr/bin:/bin LC_ALL=C "$CLUSTER_BIN/pg_ctl" --pgdata "$CLUSTER/data" "$@" \
        >>"$CLUSTER/pg_ctl.log" 2>&1 </dev/null 9>&-
}

cluster_stop() {
    [ -n "$CLUSTER" ] || return 0
    if [ -e "$CLUSTER/data/postmaster.pid" ]; then
        cluster_ctl stop -m immediate -w -t 30 ||
            kill -9 "$(head -n 1 "$CLUSTER/data/postmaster.pid")" 2>/dev/null || true
    fi
    # Keeps the server log in target/log, for diagnosing failures.
    if [ -n "${KEEP_SERVER_LOG:-}" ] && [ -e "$CLUSTER/server.log" ]; then
        mkdir -p "$LOGS"
        cp "$CLUSTER/server.log" "$LOGS/$KEEP_SERVER_LOG.server.log"
    fi
    rm -rf "$CLUSTER"
    CLUSTER=""
    unset HARNESS_CLUSTER
}

# Log messages that fail a test regardless of its result: crashes, failed assertions and resource leaks.
LOG_ALARM='PANIC:|TRAP:|was terminated by signal|reference leak|resource was not closed|leaked'
LOG_ALARM+='|not owned by resource owner|SPI_finish|transaction left non-empty SPI stack|VALGRIND-ERROR'
cluster_alarms() { grep -anE "$LOG_ALARM" "$CLUSTER/server.log"; }

sql() { "$PSQL" -X -q -A -t -v ON_ERROR_STOP=1 "$@"; }

# Runs a command in a new database. Afterwards, drops that database and any roles and databases that the command
# created, because they would be visible to later tests.
with_database() {
    local status=0
    local -x PGDATABASE
    create_database || return 1
    "$@" || status=$?
    clear_server || status=1
    return "$status"
}
create_database() {
    sql -d postgres -c "CREATE DATABASE test TEMPLATE ${TEMPLATE:-template0} STRATEGY file_copy" && export PGDATABASE=test
}
extension_template() {
    sql -d postgres -c 'CREATE DATABASE extension TEMPLATE template0 IS_TEMPLATE true' &&
        sql -d extension -c 'CREATE EXTENSION idempotency SCHEMA public'
}
clear_server() {
    local databases name
    # Wait for recovery in case the test crashed the server, so that later tests are not affected.
    for _ in {1..100}; do
        databases=$(sql -d postgres -c 'SELECT DISTINCT database FROM pg_prepared_xacts' 2>/dev/null) && break
        sleep 0.2
    done
    # A prepared transaction can only be ended from its own database.
    [ -z "$databases" ] || while read -r name; do
        printf '%s\n' "SELECT format('ROLLBACK PREPARED %L', gid) FROM pg_prepared_xacts" \
            " WHERE database = current_database() \\gexec" | sql -d "$name"
    done <<<"$databases"
    sql -d postgres <<'SQL' >/dev/null
SELECT format('DROP DATABASE %I WITH (FORCE)', datname) FROM pg_database
 WHERE datname <> 'postgres' AND NOT datistemplate \gexec
SELECT format('DROP ROLE %I', rolname) FROM pg_roles
 WHERE oid <> 10 AND rolname NOT LIKE 'pg\_%' \gexec
SQL
}
