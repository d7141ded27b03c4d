#!/usr/bin/env bash
# Under every synchronous_commit, a transaction that changes an attempt or abandons a key survives a crash, and waits
# until the synchronous standby has flushed it. Its commit record does not make standbys fsync pg_control.
. tests/harness/scenario.sh
. tests/harness/wal_writer.sh
[[ -x $CLUSTER_BIN/pg_receivewal && -x $CLUSTER_BIN/pg_waldump ]] || skip 'this server lacks pg_receivewal or pg_waldump'
LEVELS=(off local remote_write on remote_apply)
ACTIONS=({begin,begin_again,checkpoint,complete,abandon}_payment {begin,complete}_mail)
# statement ACTION KEY: prints a call that changes the key. Unlike pay:v1, mail:v1 writes no history of its attempts.
statement() {
    local pay="'s', 'pay:v1', '$2'" mail="'s', 'mail:v1', '$2'" token="md5('$2')::uuid"
    case $1 in
    begin_payment | begin_again_payment) say "SELECT FROM begin_attempt($pay, '1', '1 hour', $token)" ;;
    checkpoint_payment) say "SELECT FROM checkpoint_attempt($pay, $token, 'sent')" ;;
    complete_payment) say "SELECT FROM complete_attempt($pay, $token, '1')" ;;
    abandon_payment) say "SELECT FROM abandon_request('s', 'pay:v1', 'abandoned $2')" ;;
    begin_mail) say "SELECT FROM begin_attempt($mail, '1', '1 hour', $token)" ;;
    complete_mail) say "SELECT FROM complete_attempt($mail, $token, '1')" ;;
    esac
}
run <<'SQL'
CREATE EXTENSION idempotency;
CREATE TABLE ordinary (n int);
ALTER SYSTEM SET autovacuum = off;
ALTER SYSTEM SET bgwriter_lru_maxpages = 0;
SELECT FROM pg_reload_conf();
SELECT FROM configure_operation('mail:v1', '{"retention": "1 day", "reconcile": false}');
SQL

# With the background processes idle or suspended, only a synchronous commit flushes WAL.
wal_writer=$(suspend_wal_writer sql)
resume_wal_writer() { kill -CONT "$wal_writer" 2>/dev/null; }
on_exit resume_wal_writer
start_lsn=$(run -c 'SELECT pg_current_wal_insert_lsn()')
flush_lsn() { run -c 'SELECT pg_current_wal_flush_lsn()'; }
is_flushed() { # LEVEL STATEMENT
    run <<SQL
SET synchronous_commit = $1;
BEGIN; $2; SELECT pg_current_wal_insert_lsn() AS lsn \\gset
COMMIT; SELECT pg_current_wal_flush_lsn() > :'lsn';
SQL
}
check_commits_are_flushed() {
    for level in "${LEVELS[@]}"; do
        for action in "${ACTIONS[@]}"; do
            check "$level: $action is flushed at commit" t \
                "$(is_flushed "$level" "$(statement "$action" "$level")")"
        done
    done
    "$CLUSTER_BIN/pg_waldump" --path "$CLUSTER/data/pg_wal" --rmgr Transaction \
        --start "$start_lsn" --end "$(flush_lsn)" >"$WORK/wal"
    check "the WAL has the commits of ${#ACTIONS[@]} actions at ${#LEVELS[@]} levels" \
        $((${#ACTIONS[@]} * ${#LEVELS[@]})) "$(matching -c COMMIT "$WORK/wal")"
    check 'no commit has the flag that makes standbys fsync' '' "$(matching 'COMMIT.*; sync' "$WORK/wal")"
}

# The server crashes after three more attempts have begun, followed by an ordinary transaction.
check_records_survive_a_crash() {
    run <<SQL
SET synchronous_commit = off;
BEGIN; $(statement begin_payment prepared); PREPARE TRANSACTION 'p'; COMMIT PREPARED 'p';
$(statement begin_payment last);
$(statement begin_mail last);
INSERT INTO ordinary VALUES (1);
SQL
    kill -KILL "$wal_writer"
    restart_server immediate
    check 'the crash loses the ordinary transaction' 0 "$(run -c 'SELECT count(*) FROM ordinary')"
    # Each level has abandoned one key, and completed a payment and a mail.
    check 'every record survives the crash' "abandoned=${#LEVELS[@]} completed=$((2 * ${#LEVELS[@]})) pending=3" \
        "$(run -c "SELECT state || '=' || count(*) FROM idempotency_record GROUP BY state ORDER BY 1" | xargs)"
}

# pg_receivewal acts as a synchronous standby. It confirms writes, but flushes only at the end of a segment.
start_synchronous_standby() {
    mkdir "$WORK/standby"
    run -c 'SELECT FROM pg_switch_wal()' -c CHECKPOINT \
        -c "SELECT FROM pg_create_physical_replication_slot('standby', true)"
    "$CLUSTER_BIN/pg_receivewal" --directory "$WORK/standby" --slot standby --status-interval 1 --no-loop &
    on_exit wait $!
    on_exit kill $!
    run -c "ALTER SYSTEM SET synchronous_standby_names = '*'" -c 'SELECT FROM pg_reload_conf()'
    wait_for sync run -c 'SELECT sync_state FROM pg_stat_replication'
    # The checkpointer tells the sessions that a standby is required, and reloads the configuration before a checkpoint.
    run -c CHECKPOINT
    check 'an ordinary transaction commits at remote_write' 1 \
        "$(run -c 'SET synchronous_commit = remote_write' -c 'INSERT INTO ordinary VALUES (1) RETURNING n')"
}

check_waits() { # LEVEL SUBJECT STATEMENTS
    local waiting="pg_stat_activity WHERE wait_event = 'SyncRep' AND backend_type = 'client backend'"
    run <<<"SET synchronous_commit = $1; $3" >"$WORK/session" &
    wait_for 1 run -c "SELECT count(*) FROM $waiting"
    # An ordinary commit at this level would return once the standby has written its WAL.
    if [ "$1" = remote_write ]; then wait_for t run -c "SELECT write_lsn >= '$(flush_lsn)' FROM pg_stat_replication"; fi
    sql -c "SELECT pg_cancel_backend(pid) FROM $waiting" >/dev/null
    wait $!
    check_match "$1: $2 waits for the standby's flush" 'canceling wait for synchronous replication' "$(<"$WORK/session")"
}
check_commits_wait_for_the_standby() {
    for level in "${LEVELS[@]}"; do
        for action in {begin,abandon}_payment {begin,complete}_mail; do
            check_waits "$level" "$action" "$(statement "$action" "standby $level")"
        done
        # The SQL edition raises the setting during the call, so a later SET lowers it again.
        if [ "$EDITION" = extension ]; then
            check_waits "$level" 'a completion followed by SET LOCAL' \
                "BEGIN; $(statement complete_payment "standby $level"); SET LOCAL synchronous_commit = $level; COMMIT"
        fi
        check_waits "$level" 'PREPARE TRANSACTION' \
            "BEGIN; $(statement begin_payment "prepared $level"); PREPARE TRANSACTION '$level'"
    done
}

check_commits_are_flushed
check_records_survive_a_crash
start_synchronous_standby
check_commits_wait_for_the_standby
