# shellcheck shell=bash

# suspend_wal_writer PSQL...: suspends the WAL writer, so that an asynchronous commit stays unflushed, and prints its
# process ID. The command PSQL... connects to the server. Retries until the WAL writer is suspended while idle, because
# it can otherwise hold a lock that every commit waits for.
suspend_wal_writer() {
    local pid deadline=$((SECONDS + ${TEST_TIMEOUT:-300}))
    local idle="SELECT pid FROM pg_stat_activity WHERE wait_event = 'WalWriterMain'"
    while [ "$SECONDS" -lt "$deadline" ]; do
        pid=$("$@" -c "$idle") || return
        if [ -n "$pid" ]; then
            kill -STOP "$pid" || return
            if [ "$("$@" -c "$idle")" = "$pid" ]; then
                echo "$pid"
                return
            fi
            kill -CONT "$pid"
        fi
        sleep 0.05
    done
    echo 'FAILED: timed out waiting for an idle WAL writer' >&2
    return 1
}
