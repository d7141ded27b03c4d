#!/usr/bin/env bash
# A call that reports a finished request waits until its record is flushed and replicated, on both access paths and
# at each isolation level.
. tests/harness/scenario.sh
. tests/harness/session.sh
. tests/harness/standby.sh
. tests/harness/wal_writer.sh

BALANCE=1000 DEBIT_AMOUNT=100
DEBITED_BALANCE=$((BALANCE - DEBIT_AMOUNT))
DEBIT_RESPONSE="{\"balance\": $DEBITED_BALANCE}"
TERMINATION_TIMEOUT_MS=60000

export PGOPTIONS='-c statement_timeout=60s'
sql -v balance="$BALANCE" >/dev/null <<'SQL'
CREATE EXTENSION idempotency;
INSERT INTO account VALUES (1, :balance), (2, :balance);
CREATE FUNCTION effect(jsonb) RETURNS jsonb LANGUAGE sql AS 'SELECT $1';
SELECT begin_attempt('s', 'pay:v1', k, '1', '1 hour', md5(k)::uuid)
  FROM unnest('{completed,refused,unknown,reconciled}'::text[]) AS k;
SELECT mark_attempt_unknown('s', 'pay:v1', 'reconciled', md5('reconciled')::uuid);
SELECT accept_message('s', 'old');
SQL

# accept MESSAGE_ID: prints a statement that accepts the message, and returns 'first' or 'replay'.
accept() { echo "SELECT CASE accept_message('s', '$1') WHEN true THEN 'first' WHEN false THEN 'replay' END"; }

# Direct access has separate code above READ COMMITTED.
SETTINGS=(
    'idempotency.table_access = auto'
    'idempotency.table_access = spi'
    "default_transaction_isolation = 'repeatable read'"
    'default_transaction_isolation = serializable'
)

# To show that a call would wait for the standby, most checks forbid waiting and expect a timeout.
NO_WAIT='SET idempotency.wait_timeout = 0'
TIMED_OUT='55P03: timed out waiting for synchronous replication'
run_no_wait() { run -v VERBOSITY=verbose -c "$NO_WAIT" "$@"; }

# start_waiter COMMAND...: starts it in the background, and returns once it waits for the standby.
FROM_WAITERS="FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND backend_type = 'client backend'"
start_waiter() {
    "$@" >"$WORK/waiter" &
    wait_for 1 run -c "SELECT count(*) $FROM_WAITERS"
}
set_synchronous_standbys() {
    sql -c "ALTER SYSTEM SET synchronous_standby_names = '$1'" -c 'SELECT pg_reload_conf()' >/dev/null
    wait_for "$1" run -c 'SHOW synchronous_standby_names'
    # The checkpointer updates the shared flag for synchronous standbys. It reloads the configuration before a checkpoint.
    sql -c CHECKPOINT
}

# ---- Without a standby. The WAL writer is suspended, so that it cannot flush an asynchronous commit.
wal_writer=$(suspend_wal_writer sql)
resume_wal_writer() {
    if [ -n "$wal_writer" ]; then kill -CONT "$wal_writer"; fi
    wal_writer=
}
on_exit resume_wal_writer
for setting in "${SETTINGS[@]}"; do
    call=$(accept "asynchronous ${setting//\'/}")
    lsn=$(sql -c 'SET synchronous_commit = off' -c 'BEGIN; SAVEPOINT s' -c "$call" \
        -c 'SELECT pg_current_wal_insert_lsn()' -c COMMIT | tail -n 1)
    check "$setting: a replay flushes an asynchronous commit" $'replay\nflushed' \
        "$(run -c "SET $setting" -c "$call" -c "SELECT 'flushed' WHERE pg_current_wal_flush_lsn() > '$lsn'")"
done
resume_wal_writer

# ---- With a healthy synchronous standby.
create_standby
# The standby's own configuration names a synchronous standby that does not exist.
echo "synchronous_standby_names = 'absent'" >>"$STANDBY/data/postgresql.conf"
standby_ctl start
set_synchronous_standbys '*'
wait_for sync run -c 'SELECT sync_state FROM pg_stat_replication'
for level in remote_write on remote_apply; do
    call=$(accept $level)
    check "an asynchronous commit is replayed with synchronous_commit = $level" $'first\nreplay' \
        "$(run -c 'SET synchronous_commit = off' -c "$call" -c "SET synchronous_commit = $level" -c "$call")"
done
check 'the standby replays an applied record without waiting' replay "$(run_no_wait -h "$STANDBY" -c "$(accept remote_apply)")"

# The standby flushes WAL, but pauses applying it.
sql -h "$STANDBY" -c 'SELECT pg_wal_replay_pause()' >/dev/null
wait_for paused run -h "$STANDBY" -c 'SELECT pg_get_wal_replay_pause_state()'
call=$(accept paused)
# The first call's commit also waits briefly for the standby, so it must end before the test looks for a waiter.
check 'a new message is accepted while the standby is paused' first "$(run -c "$call")"
start_waiter run -c "$call" -c 'SET synchronous_commit = remote_apply' -c "$call"
sql -h "$STANDBY" -c 'SELECT pg_wal_replay_resume()' >/dev/null
wait
check 'with remote_apply, a replay waits until the record is applied' $'replay\nreplay' "$(cat "$WORK/waiter")"

open_session -v ON_ERROR_STOP=0 -v VERBOSITY=verbose
# A replay makes the session cache which transactions are replicated. Two are still open at that time, although a later
# one has committed: a prepared transaction, and the session's own.
sql -c 'BEGIN; SAVEPOINT s' -c "$(accept prepared)" -c "PREPARE TRANSACTION 'open'" >/dev/null
check 'the session accepts a new message' first "$(in_session "BEGIN; $(accept own)")"
sql -c "$(accept later)" >/dev/null
check 'the session replays an old message' replay "$(in_session "$(accept old)")"
sql -c "$(accept latest)" >/dev/null

# ---- The standby is down. The two open transactions commit without it.
standby_ctl stop -m fast
sql -c 'SET synchronous_commit = local' -c "COMMIT PREPARED 'open'"
check 'the session commits without an error' '' "$(in_session "SET LOCAL synchronous_commit = local; COMMIT; $NO_WAIT")"
check 'a record known to be replicated needs no standby' replay "$(in_session "$(accept old)")"
check_match "a replay of the prepared transaction's record waits" "$TIMED_OUT" "$(in_session "$(accept prepared)")"
check_match "a replay of the session's own record waits" "$TIMED_OUT" "$(in_session "$(accept own)")"
close_session

DEBIT="SELECT debit_once(1, 'k', $DEBIT_AMOUNT)"
CALLS=(
    "$DEBIT"
    "SELECT debit_request(1, 'k', $DEBIT_AMOUNT)"
    "SELECT consume_once('s', md5('k')::uuid, 2, 5)"
    "SELECT run_once('s', 'test:v1', 'k', '1', 'effect(jsonb)')"
    "SELECT run_sql_once('s', 'test:v1', 'k', '1', 'SELECT 1')"
    "SELECT reserve_request('s', 'test:v1', 'k', '1')"
    "SELECT debit_batch('{1}', '{k}', '{$DEBIT_AMOUNT}')"
    "SELECT run_batch('{s}', 'test:v1', '{k}', '{1}', 'effect(jsonb)')"
    "SELECT accept_message('s', 'k', '1')"
    "SELECT accept_messages('s', '{k,new}', '{1,NULL}')"
    "SELECT consume_batch('s', '{k}', '{1}', 'effect(jsonb)')"
    "SELECT accept_position('s', 'log', 5)"
    "SELECT accept_positions('s', 'log', '{5,5}')"
)
# These wait even with synchronous_commit = off.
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
# One transaction makes all these calls, and is terminated while its commit waits. Its records are then visible, but not
# replicated. Several of the calls replay the transaction's own records, which must not wait.
start_waiter fails run_no_wait -c BEGIN -c "$(printf '%s;' "${CALLS[@]}" "${ALWAYS_SYNCHRONOUS[@]}")" -c COMMIT
sql -c "SELECT pg_terminate_backend(pid, $TERMINATION_TIMEOUT_MS) $FROM_WAITERS" >/dev/null
wait
check_match 'the first calls commit locally' 'has already committed locally' "$(cat "$WORK/waiter")"

# The retries run in parallel, to save time.
for setting in "${SETTINGS[@]}"; do
    for call in "${CALLS[@]}"; do
        check_match "$setting: a retry waits: $call" "$TIMED_OUT" "$(fails run_no_wait -c "SET $setting" -c "$call")" &
    done
    for call in "${ALWAYS_SYNCHRONOUS[@]}"; do
        check_match "$setting: an asynchronous retry waits: $call" "$TIMED_OUT" \
            "$(fails run_no_wait -c "SET $setting" -c 'SET synchronous_commit = off' -c "$call")" &
    done
    wait
done

RETRY_POSITION="SELECT accept_position('s', 'log', 5)"
ADVANCE="SELECT 'accepted=' || accept_position('s', 'log', 6)"
check_match "a retry waits even if the table's owner cannot read xmin" "$TIMED_OUT" \
    "$(fails run_no_wait -c 'BEGIN; CREATE ROLE restricted;
        ALTER TABLE accepted_position OWNER TO restricted;
        REVOKE SELECT ON accepted_position FROM restricted;
        GRANT SELECT (subscriber, stream, position) ON accepted_position TO restricted' -c "$RETRY_POSITION")"
check_match 'a retry of a position that the transaction has passed waits' "$TIMED_OUT" \
    "$(fails run_no_wait -c BEGIN -c "$ADVANCE" -c "$RETRY_POSITION")"
check "a retry of the transaction's own position does not wait" $'accepted=true\naccepted=false' \
    "$(run_no_wait -c BEGIN -c "$ADVANCE" -c "$ADVANCE" -c ROLLBACK)"
check 'with synchronous_commit = local, no retry times out' '' \
    "$(printf '%s;' 'SET synchronous_commit = local' "${CALLS[@]}" | run_no_wait -f - -o /dev/null)"
check 'find_request does not wait' completed "$(run_no_wait -c "SELECT state FROM find_request('1', 'debit:v1', 'k')")"
check 'find_attempt does not wait' completed "$(run_no_wait -c "SELECT state FROM find_attempt('s', 'pay:v1', 'completed')")"
check 'find_position does not wait' 5 "$(run_no_wait -c "SELECT find_position('s', 'log')")"

start_waiter fails run -v VERBOSITY=sqlstate -c "$DEBIT"
sql -c "SELECT pg_cancel_backend(pid) $FROM_WAITERS" >/dev/null
wait
check 'a canceled wait fails with query_canceled' 'ERROR:  57014' "$(cat "$WORK/waiter")"

start_waiter run -c "$DEBIT"
set_synchronous_standbys ''
wait
check 'clearing synchronous_standby_names ends the wait' "$DEBIT_RESPONSE" "$(cat "$WORK/waiter")"

# A session reloads settings only between statements. A prepared transaction's lock pauses a DO block, and meanwhile the
# standby becomes required and another session accepts the block's message.
sql -c 'BEGIN; SELECT pg_advisory_xact_lock(1)' -c "PREPARE TRANSACTION 'pause'" >/dev/null
fails run_no_wait -c "DO \$\$ BEGIN PERFORM pg_advisory_lock(1); PERFORM accept_message('s', 'late'); END \$\$" >"$WORK/block" &
wait_for 1 run -c "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'advisory'"
set_synchronous_standbys '*'
sql -c 'SET synchronous_commit = local' -c "$(accept late)" -c "ROLLBACK PREPARED 'pause'" >/dev/null
wait
check_match 'a DO block that began before the standby was required waits' "$TIMED_OUT" "$(cat "$WORK/block")"

# ---- The primary crashes, and the standby returns while a retry waits.
restart_server immediate
start_waiter run -c BEGIN -c "$DEBIT" -c "SELECT 'no xid' WHERE pg_current_xact_id_if_assigned() IS NULL" -c COMMIT
standby_ctl start
wait
check 'after a crash, a replay waits without a transaction ID' "$DEBIT_RESPONSE"$'\nno xid' "$(cat "$WORK/waiter")"
standby_ctl promote
check 'the promoted standby has the debit' "$DEBITED_BALANCE" \
    "$(run -h "$STANDBY" -c 'SELECT balance FROM account WHERE account_id = 1')"
