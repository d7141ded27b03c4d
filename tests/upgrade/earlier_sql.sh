#!/usr/bin/env bash
# Tests the state between a package update and ALTER EXTENSION UPDATE: the release's SQL must return the same results
# with the current library. Also checks that the current SQL keeps the release's functions, arguments and column order.
. tests/upgrade/helpers.sh
# The files of a release must never change.
(cd "$RELEASE" && sha256sum --check --quiet SHA256SUMS)

create_roles
install_earlier
database_with_records earlier
sql -f tests/upgrade/contract.sql >"$WORK/earlier_interface"
check_replays earlier

install_current
database_with_records current
sql -f tests/upgrade/contract.sql >"$WORK/current_interface"
check "no part of the release's interface is missing" '' "$(LC_ALL=C comm -23 "$WORK"/{earlier,current}_interface)"
check_restore_and_drop_roles current
