# shellcheck shell=bash
# Helpers for tests in which the role 'bank', which owns the database, tries to gain a superuser's privileges.
# The caller provides WORK, sql and the assertions. look_alikes.sql explains what a look-alike is.

LOOK_ALIKES=tests/upgrade/lib/look_alikes.sql
# as_owner DATABASE PSQL_ARGUMENT...
as_owner() { PGUSER=bank sql -d "$@"; }

# list_look_alikes DATABASE: writes three scripts that create look-alikes of that database's routines.
#   WORK/all         look-alikes for every parameter and convertible type
#   WORK/only_text   those that take only text
#   WORK/built_in    those that need none of the extension's types, and so no locks on its tables
list_look_alikes() {
    sql -d "$1" -v only_text=false -f "$LOOK_ALIKES" >"$WORK/all"
    sql -d "$1" -v only_text=true -f "$LOOK_ALIKES" >"$WORK/only_text"
    grep -v 'public\..*public\.' "$WORK/all" >"$WORK/built_in"
    check 'there are over 1,000 look-alikes' yes "$(succeeds test "$(wc -l <"$WORK/all")" -gt 1000)"
}
# bound DATABASE: prints the objects that refer to a look-alike.
bound() {
    sql -d "$1" -c "SELECT DISTINCT pg_describe_object(d.classid, d.objid, 0) || ' calls ' || p.oid::regprocedure
        FROM pg_depend AS d JOIN pg_proc AS p ON d.refclassid = 'pg_proc'::regclass AND p.oid = d.refobjid
        WHERE p.prosrc LIKE '%a look-alike of%'"
}

await() { # DATABASE CONDITION: waits until a session in that database satisfies the condition.
    wait_for t sql -d "$1" -c "SELECT count(*) > 0 FROM pg_stat_activity WHERE datname = '$1' AND $2"
}
# while_waiting DATABASE BLOCKER STATEMENT COMMAND...: the owner runs BLOCKER in an open transaction, and STATEMENT in a
# second session. COMMAND runs while STATEMENT waits. Then the blocker is cancelled, and STATEMENT must succeed.
while_waiting() {
    local database=$1 waiting
    fails as_owner "$database" -c BEGIN -c "$2" -c 'SELECT pg_sleep(300)' &
    await "$database" "wait_event = 'PgSleep'"
    as_owner "$database" -c "$3" -c '\echo succeeded' >"$WORK/waited" &
    waiting=$!
    await "$database" "wait_event_type = 'Lock'"
    "${@:4}"
    sql -d "$database" -c "SELECT pg_cancel_backend(pid) FROM pg_stat_activity
        WHERE datname = '$database' AND wait_event = 'PgSleep'" >/dev/null
    wait $waiting
    check "$3 succeeds after the wait" succeeded "$(tail -n 1 "$WORK/waited")"
}
# is_blocked DATABASE STATEMENT: checks that the owner's statement has to wait.
is_blocked() {
    check_match "$2 has to wait" 'lock timeout' "$(fails as_owner "$1" -c "SET lock_timeout = '50ms'" -c "$2")"
}
