# shellcheck shell=bash
# The server of the fault test, in test_stress.py.

# small_disks: moves the running server's data and WAL to two small file systems that the 'disk' fault can fill. Only
# root can mount them. For other users, that fault does nothing.
small_disks() {
    local folder part
    folder=$(mktemp -d /tmp/idem.disks.XXXXXX)
    on_exit remove_disks "$folder"
    for part in data wal; do
        mkdir "$folder/$part"
        mount -t tmpfs -o "size=$([ $part = data ] && echo 400m || echo 200m)" "idem.$part" "$folder/$part" 2>/dev/null || {
            say "  no disk that can be filled: this user, or this machine, cannot mount one"
            return
        }
    done
    cluster_ctl stop -m fast -w
    mv "$CLUSTER/data" "$folder/data/data"
    mv "$folder/data/data/pg_wal" "$folder/wal/pg_wal"
    ln -s "$folder/wal/pg_wal" "$folder/data/data/pg_wal"
    ln -s "$folder/data/data" "$CLUSTER/data"
    chown -R "$SERVER_USER:" "$folder"
    cluster_ctl start -w -t 60 --log "$CLUSTER/server.log"
    export STRESS_DISKS=$folder
}
remove_disks() {
    # The server is found through its data directory, so it must be stopped before that is unmounted.
    cluster_stop
    umount -l "$1/data" "$1/wal" 2>/dev/null || true
    rm -rf "$1"
}

# Overrides cluster_alarms to ignore the expected PANIC and abort when the WAL disk is full.
cluster_alarms() {
    awk -v alarm="$LOG_ALARM" '
        match($0, /\[[0-9]+\]/) { pid = substr($0, RSTART + 1, RLENGTH - 2) }
        /PANIC:.*No space left on device/ { is_full[pid] = 1; next }
        /was terminated by signal 6/ && match($0, /PID [0-9]+/) && substr($0, RSTART + 4, RLENGTH - 4) in is_full { next }
        $0 ~ alarm { print NR ":" $0; found = 1 }
        END { exit !found }' "$CLUSTER/server.log"
}

# start_faulty_server: starts a server of INSTALLATION with a new database. It also has the install script of release
# 0.9.0, so that the 'update' fault can replace the library and update the extension.
start_faulty_server() {
    local extension
    extension=$("$INSTALLATION" --sharedir)/extension
    install -m 644 "$(installed_library "$PG_CONFIG")" "$(installed_library "$INSTALLATION")"
    install -m 644 "$("$PG_CONFIG" --sharedir)"/extension/idempotency* "$extension"
    install -m 644 "$ROOT/tests/upgrade/0.9.0/idempotency--0.9.0.sql" "$extension"
    # The test kills its server repeatedly. Any signal but SIGKILL still counts as a crash.
    export PG_CONFIG=$INSTALLATION KEEP_SERVER_LOG=faults-$MAJOR LOG_ALARM=${LOG_ALARM/by signal/by signal [^9]}
    cluster_start "$PG_CONFIG" "${TEST_SETTING:-}"
    small_disks
    create_database
}
