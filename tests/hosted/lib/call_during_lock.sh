# shellcheck shell=bash
# Runs a call while another session holds a lock, and prints the account's balance afterward, or the call's error.
# Takes LOCK_STATEMENT CALL INTERVAL. The lock is held until the call has ended, or has waited for that interval.
. tests/harness/assertions.sh
lock_statement=$1 call=$2 interval=$3

has_waited() {
    if [ -e "$OUT/ended" ]; then echo t; return; fi
    sql -c "SELECT bool_or(waitstart < now() - interval '$interval') FROM pg_locks"
}

{ say "BEGIN; $lock_statement; SET application_name = holder;"; wait_for t has_waited >&2; } | sql &
wait_for 1 sql -c "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'holder'"
sql -c "$call" -c 'SELECT balance FROM account' || true
touch "$OUT/ended"
wait
