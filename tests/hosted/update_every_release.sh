#!/usr/bin/env bash
# Updating any release of the SQL edition gives the same state as a new installation, and revokes blanket grants.
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/lib/checks.sh"

export PGOPTIONS='-c search_path=idempotency -c client_min_messages=warning'
as postgres -c 'CREATE ROLE blanket LOGIN'
grant() { as tenant -c "SELECT grant_idempotency('$1', '$2', '{*}')"; }
# Sorts the privileges, because pg_dump lists them in the order in which they were granted. The NULL for a column that
# an update has added after the contracts' constraint is printed without its type.
state() {
    dump -s -x -n idempotency | sed 's/wait_timeout, NULL::boolean/wait_timeout, NULL/'
    dump -s -n idempotency | grep -E '^(GRANT|REVOKE) ' | sort
}
is 'it installs' "$(install)" ''
grant app use
grant operator read
state >"$WORK/fresh"

for file in "$ROOT"/tests/upgrade/*/hosted.sql; do
    release=$(basename "$(dirname "$file")")
    for damage in none PUBLIC blanket; do
        new_database "from_${release//./_}_${damage,,}"
        # These roles must keep their access levels although default privileges name them.
        as tenant -c 'ALTER DEFAULT PRIVILEGES GRANT EXECUTE ON FUNCTIONS TO app, operator'
        as tenant -1 -f "$file"
        grant app use
        # Version 0.2.0 has only the access level 'use'.
        if [ "$release" != 0.2.0 ]; then grant operator read; fi
        as app -c "SELECT FROM run_sql_once('s', 'a:v1', 'k', '1', 'SELECT 7')"
        expected=''
        if [ $damage != none ]; then
            as tenant -c "GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA idempotency TO $damage"
            expected='WARNING:  01000'
        fi
        is "$release, damage $damage: it updates" "$(install | sed 's/.*WARNING/WARNING/')" "$expected"
        if [ "$release" = 0.2.0 ]; then grant operator read; fi
        is "$release, damage $damage: definitions and privileges are those of a new installation" "$(state | diff "$WORK/fresh" -)" ''
        is "$release, damage $damage: the key is replayed, and there is no problem" \
            "$(output app -c "SELECT replayed, response FROM reserve_request('s', 'a:v1', 'k', '1')")$(output tenant -c 'SELECT verify_idempotency()')" 't|7'
    done
done
