#!/usr/bin/env bash
# Updating any release of the SQL edition gives the same state as a new installation, and revokes blanket grants.
. tests/hosted/lib/checks.sh
PGOPTIONS+=' -c client_min_messages=warning'
run -U postgres -c 'CREATE ROLE blanket LOGIN'

# Sorts the privileges, because pg_dump lists them in the order in which they were granted. The NULL for a column that
# an update has added after the contracts' constraint is printed without its type.
state() {
    dump -s -x -n idempotency | sed 's/wait_timeout, NULL::boolean/wait_timeout, NULL/'
    dump -s -n idempotency | grep -E '^(GRANT|REVOKE) ' | sort
}
install_edition sql
grant app use operator read
state >"$WORK/fresh"

mapfile -t files < <(printf '%s\n' tests/upgrade/*/hosted.sql | sort -V)
turn=0
for file in "${files[@]}"; do
    release=$(basename "$(dirname "$file")")
    # Before the update, all functions are granted to nobody, to PUBLIC, or to the role blanket.
    grantees=(nobody PUBLIC blanket)
    # Without LONG=1, only the first and the latest release get all three, and the others take turns.
    if [ "${LONG:-}" != 1 ] && [ "$release" != 0.2.0 ] && [ "$file" != "${files[-1]}" ]; then
        grantees=("${grantees[turn++ % 3]}")
    fi
    for grantee in "${grantees[@]}"; do
        tenant_database "from_${release//./_}_${grantee,,}"
        # These roles must keep their access levels although default privileges name them.
        run -c 'ALTER DEFAULT PRIVILEGES GRANT EXECUTE ON FUNCTIONS TO app, operator'
        run -1 -f "$file"
        grant app use
        # Version 0.2.0 has only the access level 'use'.
        if [ "$release" != 0.2.0 ]; then grant operator read; fi
        run -U app -c "SELECT FROM run_sql_once('s', 'a:v1', 'k', '1', 'SELECT 7')"
        warning=''
        if [ "$grantee" != nobody ]; then
            run -c "GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA idempotency TO $grantee"
            warning="WARNING:  revoked all access to \"idempotency\" from $grantee"
        fi

        from="$release, open to $grantee"
        check "$from: the update warns only about a blanket grant" "$warning" "$(install)"
        if [ "$release" = 0.2.0 ]; then grant operator read; fi
        check "$from: definitions and privileges are those of a new installation" '' "$(state | differences "$WORK/fresh" -)"
        check "$from: the key is replayed" 'replayed=t response=7' \
            "$(named run -U app -c "SELECT replayed, response FROM reserve_request('s', 'a:v1', 'k', '1')")"
        check "$from: verify_idempotency finds no problem" '' "$(problems)"
    done
done
