# shellcheck shell=bash
# Stops the test's server in one of three ways, and starts it again. Takes a function's name and its arguments.
. tests/harness/assertions.sh
. tests/harness/wal_writer.sh

TIMEOUT_SECONDS=120
start_again() { cluster_ctl start -w -t "$TIMEOUT_SECONDS" --log "$CLUSTER/server.log"; }

# crash_during_call STATEMENT: prints its result, and crashes the server while its transaction is open. A checkpoint
# first writes that transaction's rows to disk.
crash_during_call() {
    local polls_per_second=20
    {
        say "BEGIN; $1; CHECKPOINT;"
        say "\\! touch '$OUT/open'"
        for _ in $(seq $((TIMEOUT_SECONDS * polls_per_second))); do [ -e "$OUT/open" ] || sleep 0.05; done
        cluster_ctl stop -m immediate -w
    } | sql
    start_again
}

# crash_after_call STATEMENT: runs it with synchronous_commit off, inserts an order, and crashes the server.
# The WAL writer is suspended while idle, so an asynchronous commit stays unflushed, and the crash loses it.
crash_after_call() {
    local writer
    writer=$(suspend_wal_writer sql)
    sql -c 'SET synchronous_commit = off' -c "$1" -c "INSERT INTO public.orders VALUES ('lost')" || true
    kill -KILL "$writer"
    cluster_ctl stop -m immediate -w
    start_again
}

restart_as_standby() {
    cluster_ctl stop -w -t "$TIMEOUT_SECONDS"
    as_server_user touch "$CLUSTER/data/standby.signal"
    start_again
}

"$@"
