#!/usr/bin/env bash
# With shared_preload_libraries, all sessions use the release's library until the server restarts. Calls must keep
# working, and an update that needs the new library must report that and change nothing.
. tests/upgrade/helpers.sh
install_earlier_with_its_library
create_roles
sql -c "ALTER SYSTEM SET shared_preload_libraries = 'idempotency'"
restart_server fast
database_with_records idle
copy_database idle live
prepare_session
check_session "prepared calls work with the release's library" replayed=f

install_current
check_session 'the old session works after the package update' replayed=t

# The update can succeed before the restart only if it adds no C function.
if error=$(run -c "$UPDATE"); then
    check 'the update succeeds before the restart' "$CURRENT" "$(version_in live)"
else
    check_match 'the failed update asks for a restart' 'HINT: .*[Rr]estart the server' "$error"
    check 'the failed update keeps the version' "$EARLIER" "$(version_in live)"
fi
check_session 'the old session works after the attempt to update' replayed=t

restart_server fast
update_and_sync idle
check 'the update succeeds after the restart' "$CURRENT" "$(version_in idle)"
check_replays idle
check_restore_and_drop_roles idle
