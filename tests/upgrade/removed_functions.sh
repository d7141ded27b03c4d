#!/usr/bin/env bash
# Tests the objects, grants and dumps that name define_operation(). Runs only for the last release that has it.
. tests/upgrade/helpers.sh
create_roles
create_owner
install_earlier
database_with_records dependent bank
copy_database dependent granted bank
sql -d dependent -U bank -c "CREATE PROCEDURE migrate() BEGIN ATOMIC SELECT define_operation('a:v1'); END"
sql -d granted -c 'GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA public TO app'
"$CLUSTER_BIN/pg_dump" -Fc -f "$WORK/dump" granted
install_current

PGDATABASE=dependent
check_match 'the update fails, and names a procedure that depends on the function' \
    'DETAIL: .*migrate\(\) depends on' "$(fails sql -U bank -c "$UPDATE")"
check 'the failed update keeps the version' "$EARLIER" "$(version_in dependent)"
sql -U bank -c 'DROP PROCEDURE migrate' -c "$UPDATE"
check 'the update succeeds without the procedure' "$CURRENT" "$(version_in dependent)"

PGUSER=bank update_and_sync granted
check 'a grant does not keep the update from dropping the function' '' \
    "$(sql -d granted -c "SELECT to_regproc('define_operation')")"

# The dump from before the update repeats that grant, so the changelog's filter must omit it.
REMOVED=$(sed -n "s/^pg_restore -l shop.dump | grep -vE '\(.*define.*\)' > shop.list$/\1/p" CHANGELOG.md)
restore() { "$CLUSTER_BIN/pg_restore" -d restored --single-transaction "$@" "$WORK/dump"; }
new_database restored bank
sql -U bank -c 'CREATE EXTENSION idempotency'
check_match 'the whole dump is rejected' 'function .* does not exist' "$(fails restore)"
"$CLUSTER_BIN/pg_restore" -l "$WORK/dump" | grep -vE "$REMOVED" >"$WORK/list"
restore -L "$WORK/list"
sync_grants -U bank
check_replays restored bank

new_database restored_after_update bank
sql -U bank -c 'CREATE EXTENSION idempotency'
"$CLUSTER_BIN/pg_dump" -Fc granted | "$CLUSTER_BIN/pg_restore" -d restored_after_update --single-transaction
check_replays restored_after_update bank
check_restore_and_drop_roles dependent
