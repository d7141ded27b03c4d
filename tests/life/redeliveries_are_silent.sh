#!/usr/bin/env bash
# On both access paths, 100 redeliveries of each kind of message must log no WARNING or ERROR, write no row version and
# consume no transaction ID.
. tests/harness/scenario.sh

# Disables autovacuum, whose activity could be mistaken for writes by the calls.
sql -c 'ALTER SYSTEM SET autovacuum = off' -c 'SELECT pg_reload_conf()' >/dev/null
new_database silent
sql <<'SQL'
CREATE EXTENSION idempotency;
INSERT INTO account VALUES (1, 0);
CREATE FUNCTION take(message jsonb) RETURNS jsonb LANGUAGE sql AS 'SELECT message';
SQL

DELIVERIES=(
    "SELECT accept_message('s', 'one'); SELECT accept_message('s', 'two', '{\"n\": 2}')"
    "SELECT verdict FROM accept_messages('s', '{a,b,a}', '{1,2,1}')"
    "SELECT accept_position('s', 'log/0', 7)"
    "SELECT verdict FROM consume_batch('s', '{c,d,c}', '{3,4,3}', 'take(jsonb)')"
    "SELECT consume_once('s', md5('e')::uuid, 1, 5, '{\"n\": 5}')"
)
# Flushes the session's statistics, which the backend could otherwise report after psql has exited.
deliver_each_message() {
    local times=$1 access=$2 delivery
    for delivery in "${DELIVERIES[@]}"; do
        for _ in $(seq "$times"); do echo "$delivery;"; done
    done | sql -c "SET idempotency.table_access = $access" -f - -c 'SELECT pg_stat_force_next_flush()' >/dev/null
}
logged_problems() { matching -cE ' (WARNING|ERROR|FATAL|PANIC):  ' "$CLUSTER/server.log"; }
next_xid() { run -c 'SELECT pg_snapshot_xmax(pg_current_snapshot())'; }
row_versions() {
    for table in accepted_message accepted_position processed_message account; do
        echo "SELECT '$table', ctid, xmin, xmax FROM $table ORDER BY ctid;"
    done | run
}
write_counts() {
    run <<'SQL'
SELECT format('inserted=%s updated=%s deleted=%s dead=%s', sum(n_tup_ins), sum(n_tup_upd), sum(n_tup_del), sum(n_dead_tup))
  FROM pg_stat_user_tables WHERE relname IN ('accepted_message', 'accepted_position', 'processed_message', 'account');
SQL
}

deliver_each_message 1 auto
problems_before=$(logged_problems)
xid_before=$(next_xid)
versions_before=$(row_versions)
writes_before=$(write_counts)
# The set-up has inserted one row, the account.
check_match 'the statistics count the first deliveries' '^inserted=([2-9]|[1-9][0-9])' "$writes_before"

for access in auto spi; do
    deliver_each_message 100 $access
    check "$access: redeliveries log no warning or error" "$problems_before" "$(logged_problems)"
    check "$access: redeliveries consume no transaction ID" "$xid_before" "$(next_xid)"
    check "$access: redeliveries change no row version" "$versions_before" "$(row_versions)"
    check "$access: redeliveries insert, update and delete nothing" "$writes_before" "$(write_counts)"
done

# Verifies that the checks above can detect a logged error and a consumed transaction ID.
fails run -c "SELECT accept_message('s', 'two', '{\"n\": 3}')" >/dev/null
check 'a redelivery with different content logs an error' "$((problems_before + 1))" "$(logged_problems)"
sql -c "SELECT accept_message('s', 'three')" >/dev/null
check 'a first delivery consumes a transaction ID' yes "$(succeeds test "$(next_xid)" -gt "$xid_before")"
