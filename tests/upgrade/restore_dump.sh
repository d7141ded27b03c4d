#!/usr/bin/env bash
# The dump that was kept of the release restores into a fresh installation, and every retry is a replay.
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/helpers.sh"
make_roles
install_today
sql -d postgres -c 'CREATE DATABASE restored TEMPLATE template0'
# The server may be older than the one that wrote it.
sed '/^SET transaction_timeout = /d' "$RELEASE/dump.sql" >"$WORK/dump.sql"
sql -d restored -f "$WORK/dump.sql" >/dev/null
sql -d restored -c 'SELECT idempotency_sync_grants()' >/dev/null
replays restored
echo ok
