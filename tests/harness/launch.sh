#!/usr/bin/env bash
# The --launcher of pg_regress and the isolation tester. For each test file, creates a new database and runs the client
# command given as arguments. On a harness server, the database already has the extension unless the file includes
# bare.psql. On any other server, the database is empty and is named by DATABASE.
set -euo pipefail
# Do not source common.sh, which would reset the environment that pg_regress has prepared for the client.
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/../../scripts/lib/cluster.sh"
# Removes the test's folder from application_name, which is limited to 63 bytes.
export PGAPPNAME=${PGAPPNAME%%/*}/${PGAPPNAME##*/}
client() {
    local status=0 limit=300
    # LONG=1 generates ten times as many cases.
    if [ -n "${LONG:-}" ]; then limit=900; fi
    timeout --foreground -k 10 "${TEST_TIMEOUT:-$limit}" "$@" || status=$?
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
create_database
client "$@"
