# shellcheck shell=bash
# Requires assertions.sh.

IDLE_WAL_WRITER="SELECT pid FROM pg_stat_activity WHERE wait_event = 'WalWriterMain'"

# suspend_wal_writer PSQL...: suspends the WAL writer, so that an asynchronous commit stays unflushed, and prints its
# process ID. The command PSQL... connects to the server.
suspend_wal_writer() {
    wait_for suspended suspend_if_idle "$@" >&2
    "$@" -c "$IDLE_WAL_WRITER"
}
# A WAL writer that is not idle can hold a lock that every commit waits for, so it is resumed.
suspend_if_idle() {
    local pid
    pid=$("$@" -c "$IDLE_WAL_WRITER") && [ -n "$pid" ] && kill -STOP "$pid" || return
    if [ "$("$@" -c "$IDLE_WAL_WRITER")" = "$pid" ]; then echo suspended; else kill -CONT "$pid"; fi
}
