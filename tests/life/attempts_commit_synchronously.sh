#!/usr/bin/env bash
# Under every synchronous_commit, a transaction that changes an attempt or abandons a key survives a crash, and waits
# until the synchronous standby has flushed it. Its commit record does not make standbys fsync pg_control.
set -euo pipefail
if [ -z "${HARNESS_CLUSTER:-}" ] || [ ! -x "${CLUSTER_BIN:?}/pg_receivewal" ] || [ ! -x "$CLUSTER_BIN/pg_waldump" ]; then
    echo 'SKIPPED: needs a cluster of the harness, pg_receivewal and pg_waldump'
    exit 77
fi
for library in ../../scripts/lib/{common,cluster}.sh ../harness/{assertions,wal_writer}.sh; do
    # shellcheck source=/dev/null
    . "$(dirname "${BASH_SOURCE[0]}")/$library"
done
LEVELS=(off local remote_write on remote_apply)
run() { sql "${@/#/--command=}"; }
# call FUNCTION KEY: prints a call that changes the key. An attempt of mail:v1 writes no history.
call() {
    local key="'s', 'pay:v1', '$2'" token="md5('$2')::uuid"
    case $1 in
    begin_mail) say "SELECT FROM begin_attempt(${key/pay/mail}, '1', '1 hour', $token)" ;;
    complete_mail) say "SELECT FROM complete_attempt(${key/pay/mail}, $token, '1')" ;;
    begin_attempt) say "SELECT FROM $1($key, '1', '1 hour', $token)" ;;
    checkpoint_attempt) say "SELECT FROM $1($key, $token, 'sent')" ;;
    complete_attempt) say "SELECT FROM $1($key, $token, '1')" ;;
    abandon_request) say "SELECT FROM $1('s', 'pay:v1', 'abandoned $2')" ;;
    esac
}
FUNCTIONS=(begin_attempt checkpoint_attempt complete_attempt abandon_request begin_mail complete_mail)
run 'CREATE EXTENSION idempotency' 'CREATE TABLE control (n int)' 'ALTER SYSTEM SET autovacuum = off' \
    'ALTER SYSTEM SET bgwriter_lru_maxpages = 0' 'SELECT FROM pg_reload_conf()' \
    "SELECT FROM configure_operation('mail:v1', jsonb_build_object('retention', '1 day', 'reconcile', false))"

# ---- A crash.
WRITER=$(suspend_wal_writer sql)
resume_writer() { kill -CONT "$WRITER" 2>/dev/null; }
on_exit resume_writer
START=$(run 'SELECT pg_current_wal_insert_lsn()')
# is_flushed LEVEL STATEMENT: whether the WAL that the statement wrote is flushed after its commit.
is_flushed() {
    sql <<SQL
SET synchronous_commit = $1;
BEGIN; $2; SELECT pg_current_wal_insert_lsn() AS lsn \\gset
COMMIT; SELECT pg_current_wal_flush_lsn() > :'lsn';
SQL
}
for level in "${LEVELS[@]}"; do
    for name in "${FUNCTIONS[@]}"; do check "$level: $name is flushed" t "$(is_flushed "$level" "$(call "$name" "$level")")"; done
done
COMMITS=$("$CLUSTER_BIN/pg_waldump" --path "$CLUSTER/data/pg_wal" --rmgr Transaction --start "$START" \
    --end "$(run 'SELECT pg_current_wal_flush_lsn()')" | grep COMMIT)
check 'no commit has the flag that makes standbys fsync' '30 0' "$(wc -l <<<"$COMMITS") $(grep -c '; sync' <<<"$COMMITS")"
run 'SET synchronous_commit = off' BEGIN "$(call begin_attempt prepared)" "PREPARE TRANSACTION 'p'" "COMMIT PREPARED 'p'" \
    "$(call begin_attempt last)" "$(call begin_mail last)" 'INSERT INTO control VALUES (1)'
kill -KILL "$WRITER"
"$(dirname "${BASH_SOURCE[0]}")/../harness/restart.sh" immediate
check 'the crash loses only the asynchronous control' '0 abandoned|5 completed|10 pending|3' \
    "$(run 'SELECT count(*) FROM control' 'SELECT state, count(*) FROM idempotency_record GROUP BY 1 ORDER BY 1' | xargs)"

# ---- A synchronous standby that confirms writes. It flushes only at the end of a segment.
RECEIVED=$(mktemp -d)
on_exit rm -rf "$RECEIVED"
run 'SELECT FROM pg_switch_wal()' CHECKPOINT "SELECT FROM pg_create_physical_replication_slot('standby', true)"
"$CLUSTER_BIN/pg_receivewal" --directory "$RECEIVED" --slot standby --status-interval 1 --no-loop 2>/dev/null &
on_exit kill $!
run "ALTER SYSTEM SET synchronous_standby_names = '*'" 'SELECT FROM pg_reload_conf()'
wait_for t run "SELECT sync_state = 'sync' FROM pg_stat_replication"
# The checkpointer tells the sessions that a standby is required, and reloads the configuration before a checkpoint.
run CHECKPOINT
check 'a control commits at remote_write' 1 \
    "$(run 'SET synchronous_commit = remote_write' 'INSERT INTO control VALUES (1) RETURNING n')"

WAITING="FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND backend_type = 'client backend'"
# waits DESCRIPTION STATEMENT...: the last statement must still wait after the standby has written all WAL.
waits() {
    local result=$RECEIVED/result session
    run "SET synchronous_commit = $level" "${@:2}" 2>"$result" &
    session=$!
    wait_for t run "SELECT count(*) = 1 $WAITING"
    if [ "$level" = remote_write ]; then
        wait_for t run "SELECT write_lsn >= '$(run 'SELECT pg_current_wal_flush_lsn()')' FROM pg_stat_replication"
    fi
    run "SELECT FROM (SELECT pg_cancel_backend(pid) $WAITING) AS canceled"
    wait $session
    check_match "$level: $1 waits" 'canceling wait for synchronous replication' "$(cat "$result")"
}
for level in "${LEVELS[@]}"; do
    for name in begin_attempt abandon_request begin_mail complete_mail; do waits "$name" "$(call "$name" "standby $level")"; done
    waits 'a completion before SET LOCAL' BEGIN "$(call complete_attempt "standby $level")" \
        "SET LOCAL synchronous_commit = $level" COMMIT
    waits 'PREPARE TRANSACTION' BEGIN "$(call begin_attempt "prepared $level")" "PREPARE TRANSACTION '$level'"
done
