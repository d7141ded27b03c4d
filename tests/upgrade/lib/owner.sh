# shellcheck shell=bash
# Helpers for tests in which the role 'bank', which owns the database, tries to gain a superuser's privileges.
# The caller provides WORK and sql.

LOOK_ALIKES=$(dirname "${BASH_SOURCE[0]}")/look_alikes.sql
as_owner() { PGUSER=bank sql -d "$@"; }

# list_look_alikes DATABASE: writes look-alikes of that database's routines to WORK/all. Those that take only text are
# also in WORK/only_text, and those that need none of the extension's types, or locks on its tables, in WORK/built_in.
list_look_alikes() {
    sql -d "$1" -v only_text=false -f "$LOOK_ALIKES" >"$WORK/all"
    sql -d "$1" -v only_text=true -f "$LOOK_ALIKES" >"$WORK/only_text"
    grep -v 'public\..*public\.' "$WORK/all" >"$WORK/built_in"
    check 'there are look-alikes of all routines' yes "$(succeeds test "$(wc -l <"$WORK/all")" -gt 1000)"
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
# while_waiting DATABASE BLOCKER STATEMENT COMMAND...: as the owner, runs STATEMENT, which must succeed. It waits for a
# transaction that has run BLOCKER, and that is rolled back after COMMAND.
while_waiting() {
    local database=$1 waiting status=0
    as_owner "$database" -c BEGIN -c "$2" -c 'SELECT pg_sleep(300)' >/dev/null 2>"$WORK/blocker" &
    await "$database" "wait_event = 'PgSleep'"
    as_owner "$database" -c "$3" >"$WORK/waited" 2>&1 &
    waiting=$!
    await "$database" "wait_event_type = 'Lock'"
    "${@:4}"
    sql -d "$database" -c "SELECT pg_cancel_backend(pid) FROM pg_stat_activity
        WHERE datname = '$database' AND wait_event = 'PgSleep'" >/dev/null
    wait $waiting || status=$?
    check "$3 succeeds after the wait" 0 "$status$(grep -A3 ERROR "$WORK/waited" | cut -c1-300)"
}
# is_blocked DATABASE STATEMENT: checks that the owner's statement has to wait.
is_blocked() {
    check_match "$2 has to wait" 'lock timeout' "$(as_owner "$1" -c "SET lock_timeout = '50ms'" -c "$2" 2>&1)"
}
