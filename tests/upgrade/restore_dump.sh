#!/usr/bin/env bash
# Restores the release's archived dump into a new installation. Every retry must be a replay.
. tests/upgrade/helpers.sh
create_roles
install_current
new_database restored
released_dump | sql -f - >/dev/null
sync_grants -d restored
allow_old_attempts restored
check_replays restored
check_restore_and_drop_roles restored
