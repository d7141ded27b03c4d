#!/usr/bin/env bash
# Restores the release's archived dump into a new installation. Every retry must be a replay.
. tests/upgrade/helpers.sh
create_roles
install_current
new_database restored
# The dump sets transaction_timeout, which servers before PostgreSQL 17 do not have.
sed '/^SET transaction_timeout = /d' "$RELEASE/dump.sql" | sql -f - >/dev/null
sync_grants -d restored
# The dump's attempts are older than the default of repeatable_for, so follow the upgrade step of 0.18.0.
sql >/dev/null <<'SQL'
SELECT configure_operation(operation, '{"repeatable_for": "100 years"}')
  FROM operation_contract WHERE repeatable AND repeatable_for IS NULL;
SQL
check_replays restored
check_restore_and_drop_roles restored
