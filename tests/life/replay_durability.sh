#!/usr/bin/env bash
# A call that reports a finished request waits until its record is flushed and replicated, on both access paths.
set -euo pipefail
if [ -z "${HARNESS_CLUSTER:-}" ] || [ ! -x "${CLUSTER_BIN:?}/pg_basebackup" ] ||
    [ ! -e "$("$CLUSTER_BIN/pg_config" --pkglibdir)/libpqwalreceiver.so" ]; then
    echo 'SKIPPED: needs a cluster of the harness, pg_basebackup and the WAL receiver'
    exit 77
fi
for library in ../../scripts/lib/{common,cluster}.sh ../harness/{assertions,wal_writer}.sh; do
    # shellcheck source=/dev/null
    . "$(dirname "${BASH_SOURCE[0]}")/$library"
done
STANDBY=$(mktemp -d /tmp/idem.XXXXXX)
standby_ctl() { CLUSTER=$STANDBY cluster_ctl "$@" -w -t 60 --log "$STANDBY/server.log"; }
WAL_WRITER=
clean_up() {
    if [ -n "$WAL_WRITER" ]; then kill -CONT "$WAL_WRITER"; fi
    standby_ctl stop -m immediate || true
    rm -rf "$STANDBY"
}
on_exit clean_up

run() { # STATEMENT...: runs them in one session, and prints results and errors.
    sql -v VERBOSITY=verbose "${@/#/--command=}" 2>&1 || true
}
require_standbys() {
    sql -c "ALTER SYSTEM SET synchronous_standby_names = '$1'" -c 'SELECT pg_reload_conf()' >/dev/null
    wait_for t run "SELECT current_setting('synchronous_standby_names') = '$1'"
    # The checkpointer updates the shared flag for synchronous standbys. It reloads the configuration before a checkpoint.
    run CHECKPOINT
}
WAITING="FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND backend_type = 'client backend'"
start_waiting() { # STATEMENT...: starts them in the background, and returns once they wait for the standby.
    run "$@" >"$STANDBY/result" &
    WAITER=$!
    wait_for t run "SELECT count(*) = 1 $WAITING"
}
check_waiter() {
    wait "$WAITER"
    check_match "$1" "$2" "$(cat "$STANDBY/result")"
}
NO_WAIT='SET idempotency.wait_timeout = 0'
TIMED_OUT='55P03: timed out waiting for synchronous replication'
DEBIT="SELECT debit_once(1, 'k', 100) -> 'balance'"

export PGOPTIONS='-c statement_timeout=60s'
sql >/dev/null <<'SQL'
CREATE EXTENSION idempotency;
INSERT INTO account VALUES (1, 1000), (2, 1000);
CREATE FUNCTION effect(jsonb) RETURNS jsonb LANGUAGE sql AS 'SELECT $1';
SELECT begin_attempt('s', 'pay:v1', k, '1', '1 hour', md5(k)::uuid) FROM unnest('{completed,refused,unknown,reconciled}'::text[]) AS k;
SELECT mark_attempt_unknown('s', 'pay:v1', 'reconciled', md5('reconciled')::uuid);
SELECT accept_message('s', 'old');
SQL

# ---- Without a standby.
WAL_WRITER=$(suspend_wal_writer sql)
for access in auto spi; do
    call="SELECT accept_message('s', 'asynchronous $access')"
    lsn=$(run 'SET synchronous_commit = off' BEGIN 'SAVEPOINT s' "$call" 'SELECT pg_current_wal_insert_lsn()' COMMIT | tail -n 1)
    check_match "a replay flushes an asynchronous commit, $access" $'^f\nt$' \
        "$(run "SET idempotency.table_access = $access" "$call" "SELECT pg_current_wal_flush_lsn() > '$lsn'")"
done
kill -CONT "$WAL_WRITER"
WAL_WRITER=

# ---- A healthy standby.
chmod 755 "$STANDBY"
if is_root; then chown "$SERVER_USER:" "$STANDBY"; fi
as_server_user "$CLUSTER_BIN/pg_basebackup" --host "$PGHOST" --port "$PGPORT" --username "$PGUSER" \
    --pgdata "$STANDBY/data" --write-recovery-conf --checkpoint fast --no-sync
printf '%s\n' "unix_socket_directories = '$STANDBY'" >>"$STANDBY/data/postgresql.conf"
printf '%s\n' "synchronous_standby_names = 'absent'" >>"$STANDBY/data/postgresql.auto.conf"
standby_ctl start
require_standbys '*'
wait_for t run "SELECT sync_state = 'sync' FROM pg_stat_replication"
for level in remote_write on remote_apply; do
    call="SELECT accept_message('s', '$level')"
    check_match "a replay succeeds at $level" $'^t\nf$' "$(run 'SET synchronous_commit = off' "$call" "SET synchronous_commit = $level" "$call")"
done
check_match 'the standby has applied that record, and never waits' '^f$' "$(PGHOST=$STANDBY run "$NO_WAIT" "$call")"

PGHOST=$STANDBY run 'SELECT pg_wal_replay_pause()' >/dev/null
PGHOST=$STANDBY wait_for t run "SELECT pg_get_wal_replay_pause_state() = 'paused'"
call="SELECT accept_message('s', 'paused')"
start_waiting "$call" "$call" 'SET synchronous_commit = remote_apply' "$call"
PGHOST=$STANDBY run 'SELECT pg_wal_replay_resume()' >/dev/null
check_waiter 'remote_apply waits for a record that is only flushed' $'^t\nf\nf$'

# Makes a session cache which transactions are replicated while two are still open: a prepared one, and its own.
coproc SESSION { sql -v ON_ERROR_STOP=0 -v VERBOSITY=verbose 2>&1; }
ask() {
    local line
    printf '%s;\n\\echo @\n' "$1" >&"${SESSION[1]}"
    while read -r line <&"${SESSION[0]}" && [ "$line" != @ ]; do say "$line"; done
}
run BEGIN 'SAVEPOINT s' "SELECT accept_message('s', 'prepared')" "PREPARE TRANSACTION 'open'" >/dev/null
ask "BEGIN; SELECT accept_message('s', 'own')" >/dev/null
run "SELECT accept_message('s', 'later')" >/dev/null
ask "SELECT accept_message('s', 'old')" >/dev/null
run "SELECT accept_message('s', 'latest')" >/dev/null

# ---- The standby is down.
standby_ctl stop -m fast
run 'SET synchronous_commit = local' "COMMIT PREPARED 'open'"
ask "SET LOCAL synchronous_commit = local; COMMIT; $NO_WAIT"
check_match 'a record known to be replicated needs no standby' '^f$' "$(ask "SELECT accept_message('s', 'old')")"
for id in prepared own; do
    check_match "the cache excludes the $id transaction" "$TIMED_OUT" "$(ask "SELECT accept_message('s', '$id')")"
done
eval "exec ${SESSION[1]}>&-"

CALLS=(
    "$DEBIT"
    "SELECT debit_request(1, 'k', 100)"
    "SELECT consume_once('s', md5('k')::uuid, 2, 5)"
    "SELECT run_once('s', 'test:v1', 'k', '1', 'effect(jsonb)')"
    "SELECT run_sql_once('s', 'test:v1', 'k', '1', 'SELECT 1')"
    "SELECT reserve_request('s', 'test:v1', 'k', '1')"
    "SELECT accept_message('s', 'k', '1')"
    "SELECT accept_messages('s', '{k,new}', '{1,NULL}')"
    "SELECT consume_batch('s', '{k}', '{1}', 'effect(jsonb)')"
    "SELECT accept_position('s', 'log', 5)"
    "SELECT accept_positions('s', 'log', '{5,5}')"
)
ALWAYS_SYNCHRONOUS=(
    "SELECT abandon_request('s', 'test:v1', 'k')"
    "SELECT abandon_request('s', 'test:v1', 'abandoned')"
    "SELECT abandon_request('s', 'consume:v1', md5('k')::uuid::text)"
    "SELECT complete_attempt('s', 'pay:v1', 'completed', md5('completed')::uuid, '1')"
    "SELECT refuse_attempt('s', 'pay:v1', 'refused', md5('refused')::uuid, '1')"
    "SELECT mark_attempt_unknown('s', 'pay:v1', 'unknown', md5('unknown')::uuid)"
    "SELECT reconcile_attempt('s', 'pay:v1', 'reconciled', 'completed', 'checked', '1')"
    "SELECT begin_attempt('s', 'pay:v1', 'completed', '1')"
)
# Several of these calls replay the transaction's own records, which must not wait.
start_waiting "$NO_WAIT" BEGIN "${CALLS[@]}" "${ALWAYS_SYNCHRONOUS[@]}" COMMIT
run "SELECT pg_terminate_backend(pid, 60000) $WAITING" >/dev/null
check_waiter 'the first calls commit locally' 'has already committed locally'

for access in auto spi; do
    pids=()
    for call in "${CALLS[@]}"; do
        check_match "$access: $call" "$TIMED_OUT" "$(run "SET idempotency.table_access = $access" "$NO_WAIT" "$call")" &
        pids+=($!)
    done
    for call in "${ALWAYS_SYNCHRONOUS[@]}"; do
        check_match "$access: $call" "$TIMED_OUT" "$(run "SET idempotency.table_access = $access" "$NO_WAIT" 'SET synchronous_commit = off' "$call")" &
        pids+=($!)
    done
    for pid in "${pids[@]}"; do wait "$pid"; done
done
check_match 'an owner who cannot read xmin waits too' "$TIMED_OUT" "$(run "$NO_WAIT" BEGIN 'CREATE ROLE restricted' \
    'ALTER TABLE accepted_position OWNER TO restricted' 'REVOKE SELECT ON accepted_position FROM restricted' \
    'GRANT SELECT (subscriber, stream, position) ON accepted_position TO restricted' "SELECT accept_position('s', 'log', 5)")"
ADVANCE="SELECT accept_position('s', 'log', 6)"
check_match 'a position that the transaction has passed waits' "$TIMED_OUT" \
    "$(run "$NO_WAIT" BEGIN "$ADVANCE" "SELECT accept_position('s', 'log', 5)" ROLLBACK)"
check_match '  but not the one that it has accepted' $'^t\nf$' "$(run "$NO_WAIT" BEGIN "$ADVANCE" "$ADVANCE" ROLLBACK)"
check_match 'local does not wait' 'done$' "$(run "$NO_WAIT" 'SET synchronous_commit = local' "${CALLS[@]}" "SELECT 'done'")"
check_match 'lookups do not wait' $'^completed\ncompleted\n5$' "$(run "$NO_WAIT" "SELECT state FROM find_request('1', 'debit:v1', 'k')" \
    "SELECT state FROM find_attempt('s', 'pay:v1', 'completed')" "SELECT find_position('s', 'log')")"
start_waiting "$DEBIT"
run "SELECT pg_cancel_backend(pid) $WAITING" >/dev/null
check_waiter 'a canceled wait is an error' '^ERROR:  57014'
start_waiting "$DEBIT"
require_standbys ''
check_waiter 'clearing synchronous_standby_names ends the wait' '^900$'

# A session reloads settings only between statements, so pause a DO block on the prepared transaction's lock.
run BEGIN 'SELECT pg_advisory_xact_lock(1)' "PREPARE TRANSACTION 'pause'" >/dev/null
run "$NO_WAIT" "DO \$\$ BEGIN PERFORM pg_advisory_lock(1); PERFORM accept_message('s', 'unreplicated'); END \$\$" >"$STANDBY/procedure" &
PROCEDURE=$!
wait_for t run "SELECT count(*) = 1 FROM pg_stat_activity WHERE wait_event = 'advisory'"
require_standbys '*'
run 'SET synchronous_commit = local' "SELECT accept_message('s', 'unreplicated')" "ROLLBACK PREPARED 'pause'" >/dev/null
wait "$PROCEDURE"
check_match 'a procedure that began before the standby was required waits' "$TIMED_OUT" "$(cat "$STANDBY/procedure")"

cluster_ctl restart -m immediate -w -t 60 --log "$CLUSTER/server.log"
start_waiting BEGIN "$DEBIT" 'SELECT pg_current_xact_id_if_assigned() IS NULL' COMMIT
standby_ctl start
check_waiter 'after a crash a replay waits for the standby, without a transaction ID' $'^900\nt$'
standby_ctl promote
check_match 'the promoted standby has the debit' '^900$' "$(PGHOST=$STANDBY run 'SELECT balance FROM account WHERE account_id = 1')"
