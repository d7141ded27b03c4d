# shellcheck shell=bash
# Updates the SQL edition while clients are running, and fails if a client does. Takes one statement for each client.
# A client must set application_name to 'client', and end once the table updated has a row.
. tests/harness/assertions.sh
count_clients="SELECT count(*) FROM pg_stat_activity WHERE application_name = 'client'"

processes=()
for client in "$@"; do
    sql -c "$client" &
    processes+=("$!")
done
wait_for "$#" sql -c "$count_clients"

# Not every update alters a table, so this one takes such a lock itself, and commits once every client waits for it.
{
    echo 'BEGIN;'
    cat sql/hosted/idempotency.sql
    echo 'LOCK operation_contract; INSERT INTO updated DEFAULT VALUES;'
    wait_for "$#" sql -c "$count_clients AND wait_event = 'relation'" >&2
    echo 'COMMIT;'
} | sql
for process in "${processes[@]}"; do wait "$process"; done
