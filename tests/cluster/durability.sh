#!/usr/bin/env bash
# With synchronous_commit = off on a worker, its crash loses no attempt, abandoned key or replayed record.
set -euo pipefail
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/nodes.sh"
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/../harness/wal_writer.sh"
join
distribute
worker=$(worker_of idempotency_record s)
on "$worker" -c 'ALTER SYSTEM SET synchronous_commit = off' -c 'ALTER SYSTEM SET autovacuum = off'
ctl "$worker" restart -m fast -w --log "$worker/server.log"

# after_crash KEY ARGUMENT...: runs psql while the worker's WAL writer is stopped, crashes the worker, and prints the key's state.
after_crash() {
    local writer
    writer=$(suspend_wal_writer on "$worker") || return
    run "${@:2}" >/dev/null || true
    kill -KILL "$(head -n 1 "$worker/data/postmaster.pid")" "$writer"
    start "$worker"
    run -c "SELECT state FROM find_request('s', 'op:v1', '$1')"
}
begin() { printf "SELECT begin_attempt('s', 'op:v1', '%s', '1', '1 hour', md5('')::uuid)" "$1"; }
check 'a delegated attempt' in_progress "$(after_crash a -c "$(begin a)")"
check 'an attempt in a transaction block' in_progress "$(after_crash b -c BEGIN -c "$(begin b)" -c COMMIT)"
check '  in a subtransaction' in_progress "$(after_crash c -c "BEGIN; SAVEPOINT s; $(begin c); RELEASE s; COMMIT")"
check '  in a larger query' in_progress "$(after_crash d -c "$(begin d), 1")"
check '  its completion' completed "$(after_crash d -c "SELECT complete_attempt('s', 'op:v1', 'd', md5('')::uuid, '1'), 1")"
check 'an abandoned key' abandoned "$(after_crash e -c "SELECT abandon_request('s', 'op:v1', 'e'), 1")"
request="SELECT run_sql_once('s', 'op:v1', 'f', '1', 'SELECT 1')"
setup -c 'ALTER ROLE keeper SET synchronous_commit = on'
check 'a record that a delegated call has replayed' completed "$(after_crash f -c "$request" -c '\connect - keeper' -c "$request")"

# With a synchronous standby that is missing, the worker's commit waits, also in a two-phase commit.
setup -c 'CREATE TABLE local_row (n int)'
on "$worker" -c "ALTER SYSTEM SET synchronous_standby_names = 'absent'" -c 'SELECT FROM pg_reload_conf()' -c CHECKPOINT
start_lsn=$(on "$worker" -c 'SELECT pg_current_wal_insert_lsn()')
waiting="FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND backend_type = 'client backend' AND query ~ '^(COMMIT|PREPARE)'"
for level in off local remote_write on remote_apply; do
    for other in 'SELECT' 'INSERT INTO local_row VALUES (1)'; do
        run -c "SET synchronous_commit = $level" -c BEGIN -c "$other" -c "$(begin "$level ${other%% *}")" -c COMMIT >"$WORK/waited" &
        await "$worker" "SELECT count(*) > 0 $waiting"
        while kill -0 $! 2>/dev/null; do on "$worker" -c "SELECT pg_cancel_backend(pid) $waiting" >/dev/null; done
        wait $!
        check_match "$level: an attempt waits for the worker's standby, after $other" ,acquired, "$(cat "$WORK/waited")"
    done
done
check "no commit makes the worker's standbys fsync" 0 "$("$BIN/pg_waldump" --path "$worker/data/pg_wal" --rmgr Transaction \
    --start "$start_lsn" --end "$(on "$worker" -c 'SELECT pg_current_wal_flush_lsn()')" | grep -c '; sync')"
echo ok
