#!/usr/bin/env bash
# Restores the release's archived dump into a new installation. Every retry must be a replay.
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/helpers.sh"
make_roles
install_today
sql -d postgres -c 'CREATE DATABASE restored TEMPLATE template0'
# The dump sets transaction_timeout, which servers before PostgreSQL 17 do not have.
sed '/^SET transaction_timeout = /d' "$RELEASE/dump.sql" >"$WORK/dump.sql"
sql -d restored -f "$WORK/dump.sql" >/dev/null
sql -d restored -c 'SELECT idempotency_sync_grants()' >/dev/null
replays restored
finish restored
