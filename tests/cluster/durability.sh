#!/usr/bin/env bash
# With synchronous_commit = off on a worker, its crash loses no attempt, abandoned key or replayed record.
. tests/cluster/nodes.sh
. tests/harness/wal_writer.sh
create_cluster
distribute
worker=$(worker_of idempotency_record s)
on "$worker" -c 'ALTER SYSTEM SET synchronous_commit = off' -c 'ALTER SYSTEM SET autovacuum = off'
CLUSTER=$worker restart_server fast

# after_crash KEY PSQL_ARGUMENT...: runs psql while the worker's WAL writer is suspended, so that an asynchronous commit
# is not flushed. Then crashes the worker, and prints the key's state.
after_crash() {
    local writer
    writer=$(suspend_wal_writer on "$worker")
    setup "${@:2}"
    kill_node "$worker" "$writer"
    start_node "$worker"
    key_state s op:v1 "$1"
}
attempt_sql() { echo "SELECT begin_attempt('s', 'op:v1', '$1', '1', '1 hour', md5('')::uuid)"; }
check 'a delegated attempt survives' in_progress "$(after_crash a -c "$(attempt_sql a)")"
check 'an attempt in a transaction block survives' in_progress "$(after_crash b -c BEGIN -c "$(attempt_sql b)" -c COMMIT)"
check 'an attempt in a subtransaction survives' in_progress \
    "$(after_crash c -c "BEGIN; SAVEPOINT s; $(attempt_sql c); RELEASE s; COMMIT")"

# A second column keeps Citus from delegating the call.
check 'an undelegated attempt survives' in_progress "$(after_crash d -c "$(attempt_sql d), 1")"
check 'a completion survives' completed "$(after_crash d -c "SELECT complete_attempt('s', 'op:v1', 'd', md5('')::uuid, '1'), 1")"
check 'an abandoned key survives' abandoned "$(after_crash e -c "SELECT abandon_request('s', 'op:v1', 'e'), 1")"

# The first call commits asynchronously. A role with synchronous commits then retries it.
request="SELECT run_sql_once('s', 'op:v1', 'f', '1', 'SELECT 1')"
setup -c 'ALTER ROLE keeper SET synchronous_commit = on'
check 'a replayed record survives' completed "$(after_crash f -c "$request" -c '\connect - keeper' -c "$request")"

# The worker's synchronous standby is missing, so its commits must wait. The local INSERT causes a two-phase commit.
setup -c 'CREATE TABLE local_row (n int)'
on "$worker" -c "ALTER SYSTEM SET synchronous_standby_names = 'absent'" -c 'SELECT FROM pg_reload_conf()' -c CHECKPOINT
start_lsn=$(on "$worker" -c 'SELECT pg_current_wal_insert_lsn()')
waiting="FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND backend_type = 'client backend' AND query ~ '^(COMMIT|PREPARE)'"
for level in off local remote_write on remote_apply; do
    for other in 'SELECT' 'INSERT INTO local_row VALUES (1)'; do
        run -c "SET synchronous_commit = $level" -c BEGIN -c "$other" -c "$(attempt_sql "$level $other")" -c COMMIT >"$WORK/result" &
        session=$!
        wait_for t on "$worker" -c "SELECT count(*) > 0 $waiting"
        # Cancels each wait until the session ends. A two-phase commit waits twice.
        while kill -0 $session 2>/dev/null; do on "$worker" -c "SELECT pg_cancel_backend(pid) $waiting" >/dev/null; done
        wait $session
        check_match "at level $level, an attempt waits for the standby after $other" ,acquired, "$(cat "$WORK/result")"
    done
done
end_lsn=$(on "$worker" -c 'SELECT pg_current_wal_flush_lsn()')
"$CLUSTER_BIN/pg_waldump" --path "$worker/data/pg_wal" --rmgr Transaction --start "$start_lsn" --end "$end_lsn" >"$WORK/commits"
check "no commit makes the worker's standbys fsync" '' "$(matching '; sync' "$WORK/commits")"
