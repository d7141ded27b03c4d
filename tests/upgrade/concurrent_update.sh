#!/usr/bin/env bash
# Runs ALTER EXTENSION UPDATE concurrently with an application's transactions. Neither may fail with a deadlock.
. tests/upgrade/helpers.sh
. tests/upgrade/lib/owner.sh
create_roles
install_earlier
database_with_records earlier
install_current

# sleep_until CONDITION: prints a statement that waits for the condition, and fails after 300 seconds.
sleep_until() {
    echo "DO \$\$ BEGIN FOR n IN 1..30000 LOOP IF $1 THEN RETURN; END IF; PERFORM pg_sleep(0.01); END LOOP; RAISE 'timed out'; END \$\$"
}
OTHER_SESSION_WAITS='EXISTS (SELECT FROM pg_locks WHERE NOT granted)'
IS_UPDATED="(SELECT extversion = '$CURRENT' FROM pg_extension WHERE extname = 'idempotency')"
DEBIT="SELECT debit_once(1, 'open', 1)"

# update_during_transaction ROLE FIRST_STATEMENT CONDITION LAST_STATEMENT: a transaction runs its first statement, and
# the update starts. When the condition holds, the transaction runs its last statement and commits. Both must succeed.
update_during_transaction() {
    sql -U "$1" -1 -c "$2" -c "$(sleep_until "$3")" -c "$4" >/dev/null &
    await "$PGDATABASE" "wait_event = 'PgSleep'"
    sql -c "$UPDATE"
    wait $!
    check "the update succeeds between '$2' and '$4'" "$CURRENT" "$(version_in "$PGDATABASE")"
}

# A call stays uncommitted for more than a second, so the extension must record a late commit.
copy_database earlier late_commit
update_during_transaction app "$DEBIT" "$OTHER_SESSION_WAITS OR $IS_UPDATED" 'SELECT pg_sleep(1.1)'
check 'a call that began before the update is stored' completed \
    "$(sql -c "SELECT state FROM find_request('1', 'debit:v1', 'open')")"

# A transaction reads a view, and then locks a table exclusively by renaming a subscriber.
copy_database earlier reading
update_during_transaction postgres 'SELECT count(*) FROM idempotency_keys' \
    "$OTHER_SESSION_WAITS OR $IS_UPDATED" "SELECT rename_subscriber('a', 'b')"

copy_database earlier attempting
update_during_transaction postgres "$DEBIT" "$OTHER_SESSION_WAITS OR $IS_UPDATED" \
    "SELECT state FROM begin_attempt('shop', 'charge:v1', 'open', '{}')"
copy_database earlier monitoring
update_during_transaction postgres "$DEBIT" "$OTHER_SESSION_WAITS OR $IS_UPDATED" 'SELECT count(*) FROM idempotency_attention'

# An import starts before the update commits, and then calls the new internal functions. It may fail, but as a whole.
import_two() { sql -c "SELECT import_messages('late', 'SELECT n, now() FROM generate_series(1, 2) AS n')" >/dev/null; }
imported() { sql -c "SELECT count(*) FROM accepted_message WHERE subscriber = 'late'"; }
copy_database earlier importing
sql -1 -c "$UPDATE" -c 'LOCK TABLE accepted_message' -c "$(sleep_until "$OTHER_SESSION_WAITS")" &
await importing "wait_event = 'PgSleep'"
if ! import_two; then
    check 'an import that fails during the update stores nothing' 0 "$(imported)"
    import_two
fi
wait $!
check 'an import during the update, or its retry, stores both messages' 2 "$(imported)"
check_restore_and_drop_roles importing
