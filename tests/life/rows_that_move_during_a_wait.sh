#!/usr/bin/env bash
# With old_snapshot_threshold, VACUUM can remove an account's row version while a call that has read it is waiting, and
# another row can reuse its TID. The call must still debit the correct account.
. tests/harness/scenario.sh
. tests/harness/session.sh
[ "$MAJOR" -lt 17 ] || skip 'PostgreSQL 17 removed old_snapshot_threshold'
BALANCE=1000 DEBIT=10
# Together, these allow three times the old_snapshot_threshold below.
MAX_VACUUMS=60 SECONDS_BETWEEN_VACUUMS=3

sql -c "ALTER SYSTEM SET old_snapshot_threshold = '1min'"
restart_server fast
new_database moved
sql -c 'CREATE EXTENSION idempotency' -c "INSERT INTO account SELECT n, $BALANCE FROM generate_series(1, 50) AS n"
FIRST_TIDS=$'(0,1)\n(0,2)'
check 'accounts 1 and 2 have the first two TIDs' "$FIRST_TIDS" \
    "$(run -c 'SELECT ctid FROM account WHERE account_id IN (1, 2) ORDER BY account_id')"

# Takes the lock that CREATE INDEX takes, which blocks writes but not lookups. The holder has no transaction ID, so it
# does not keep VACUUM from removing old rows.
open_session
in_session 'BEGIN; LOCK TABLE request_result IN SHARE MODE'

# One call on each access path reads its account, and then waits for the lock.
PGAPPNAME=caller run -c 'SET idempotency.table_access = auto' -c "SELECT debit_once(1, 'k', $DEBIT)" >"$WORK/auto" &
PGAPPNAME=caller run -c 'SET idempotency.table_access = spi' -c "SELECT debit_once(2, 'k', $DEBIT)" >"$WORK/spi" &
wait_for 2 run -c "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'caller' AND wait_event_type = 'Lock'"

# Both accounts move to new rows. VACUUM can remove the old rows once the threshold has passed and newer transactions
# have run. That takes minutes, so this loop polls more slowly than wait_for.
sql -c "DELETE FROM account WHERE account_id IN (1, 2); INSERT INTO account VALUES (1, $BALANCE), (2, $BALANCE)"
for _ in $(seq "$MAX_VACUUMS"); do
    vacuum_report=$(run -c 'SELECT pg_current_xact_id()' -c 'VACUUM (INDEX_CLEANUP ON, VERBOSE) account')
    if [[ $vacuum_report = *'tuples: 2 removed'* ]]; then break; fi
    sleep "$SECONDS_BETWEEN_VACUUMS"
done
check_match 'VACUUM removes the two rows that the calls have read' 'tuples: 2 removed' "$vacuum_report"
check 'two new accounts reuse the first two TIDs' "$FIRST_TIDS" \
    "$(run -c 'INSERT INTO account VALUES (98, 5000), (99, 5000) RETURNING ctid')"

# The holder releases the lock, and the calls continue.
in_session COMMIT
close_session
wait
debited=$((BALANCE - DEBIT))
for access in auto spi; do
    check "$access: the call returns the balance of its own account" "{\"balance\": $debited}" "$(cat "$WORK/$access")"
done
check 'accounts 1 and 2 are debited' "$debited"$'\n'"$debited" \
    "$(run -c 'SELECT balance FROM account WHERE account_id IN (1, 2)')"
check 'the new accounts are unchanged' $'5000\n5000' "$(run -c 'SELECT balance FROM account WHERE account_id IN (98, 99)')"
