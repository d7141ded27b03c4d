#!/usr/bin/env bash
# With shared_preload_libraries, all sessions use the release's library until the server restarts. Calls must keep
# working, and an update that needs the new library must report that and change nothing.
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/helpers.sh"
require_library
make_roles
install_earlier "$RELEASED_LIBRARY"
sql -d postgres -c "ALTER SYSTEM SET shared_preload_libraries = 'idempotency'"
cluster_ctl restart -w
make_data kept
copy kept live
open_session
check_session 'the first call' "$FIRST"
install_today
check_session 'the package was updated' "$AGAIN"
if sql -d live -c 'ALTER EXTENSION idempotency UPDATE' 2>"$WORK/error"; then
    check 'updated before the restart' "$CURRENT" "$(version live)"
else
    check 'the update asks for a restart' 1 "$(grep -c 'HINT: .*[Rr]estart the server' "$WORK/error")"
    check 'and has changed nothing' "$EARLIER" "$(version live)"
fi
check_session 'the update was tried' "$AGAIN"
cluster_ctl restart -w
update_and_sync kept
check 'updated after the restart' "$CURRENT" "$(version kept)"
replays kept
finish kept
