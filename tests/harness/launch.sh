#!/usr/bin/env bash
# What pg_regress and the isolation tester start for each file (--launcher), before their client and its arguments:
# gives it a new database. On a server of the harness that has the extension already, unless the file begins with
# bare.psql; on any other it is called DATABASE.
set -euo pipefail
# Only this one: they have set the client's environment.
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/../../scripts/lib/cluster.sh"
# The name of a session has room for 63 bytes: without the folder.
export PGAPPNAME=${PGAPPNAME%%/*}/${PGAPPNAME##*/}
client() {
    local status=0
    timeout --foreground -k 10 "${TEST_TIMEOUT:-300}" "$@" || status=$?
    if [ "$status" != 0 ]; then printf '\nNOT ENDED: the client has exited with %s\n' "$status"; fi
    return "$status"
}
if [ -z "${HARNESS_CLUSTER:-}" ]; then
    sql -d postgres -v name="$DATABASE" <<'SQL'
SET client_min_messages = warning;
DROP DATABASE IF EXISTS :"name";
CREATE DATABASE :"name" TEMPLATE template0 ENCODING 'UTF8' LOCALE 'C';
ALTER DATABASE :"name" SET lc_messages = 'C';
SQL
    client "$@"
    exit
fi
export TEMPLATE=extension
if grep -q helpers/bare.psql /dev/stdin; then TEMPLATE=template0; fi
with_database client "$@"
