#!/usr/bin/env bash
# The update scripts run as a superuser on behalf of an ordinary owner. They must not run or bind that role's code, or
# give its objects to a superuser, whatever it does before the update or while the update waits for a lock.
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/helpers.sh"
# shellcheck source=/dev/null
. "$HERE/lib/owner.sh"
make_roles
make_owner
install_today
sql -d postgres -c 'CREATE DATABASE fresh TEMPLATE template0 OWNER bank'
as_owner fresh -c 'CREATE EXTENSION idempotency'
list_look_alikes fresh

install_earlier
make_data earlier bank
sql -d postgres -c 'CREATE DATABASE captured TEMPLATE template0 OWNER bank'
as_owner captured -1 -f "$WORK/only_text" -c 'CREATE EXTENSION idempotency'
install_today
as_owner captured -c 'ALTER EXTENSION idempotency UPDATE'
check "the update rebinds what the release's install script has bound" '' "$(bound captured)"

# A SECURITY DEFINER function with the name of a function that is new in 0.3.0.
add_member() {
    as_owner "$1" -c 'CREATE FUNCTION configure_operation(point) RETURNS name SECURITY DEFINER RETURN current_user' \
        -c 'ALTER EXTENSION idempotency ADD FUNCTION configure_operation(point)'
}
member_runs_as() { as_owner "$1" -c 'SELECT configure_operation(point(0, 0))'; }

copy earlier before bank
as_owner before -1 -f "$WORK/all"
add_member before
for version in $(sql -d before -c "SELECT unnest((string_to_array(path, '--'))[2:])
    FROM pg_extension_update_paths('idempotency') WHERE source = '$EARLIER' AND target = '$CURRENT'"); do
    as_owner before -c "ALTER EXTENSION idempotency UPDATE TO '$version'"
    check "the update to $version calls and binds no look-alike" '' "$(bound before)"
done
check 'an added member keeps its owner' "$CURRENT bank" "$(version before) $(member_runs_as before)"

copy earlier during bank
meanwhile() {
    as_owner during -1 -f "$WORK/built_in"
    add_member during
    is_blocked during 'ALTER SCHEMA public RENAME TO moved'
    is_blocked during 'ALTER TABLE idempotency_attempt_history RENAME note TO moved'
}
# The update waits when it first replaces a function.
routines=$(sql -d during -c "SELECT string_agg(oid::regprocedure::text, ', ') FROM pg_proc
    WHERE pronamespace = 'public'::regnamespace AND has_function_privilege('bank', oid, 'EXECUTE WITH GRANT OPTION')")
while_waiting during "GRANT EXECUTE ON ROUTINE $routines TO viewer" 'ALTER EXTENSION idempotency UPDATE' meanwhile
check '  and binds no look-alike' '' "$(bound during)"
check '  and a member that was added meanwhile keeps its owner' bank "$(member_runs_as during)"

# The column is replaced after the updating transaction has taken its snapshot.
copy earlier column_type bank
cat >"$WORK/column.sql" <<'SQL'
CREATE TYPE level AS ENUM ('use');
CREATE FUNCTION level_text(level) RETURNS text LANGUAGE plpgsql AS $$ BEGIN RAISE 'a cast ran as %', current_user; END $$;
CREATE CAST (level AS text) WITH FUNCTION level_text AS IMPLICIT;
ALTER TABLE idempotency_grant RENAME access TO original;
ALTER TABLE idempotency_grant ADD access level DEFAULT 'use';
SQL
check_match 'a column of a custom type is rejected' 'column "access" of table public.idempotency_grant has type public.level' \
    "$(as_owner column_type -c 'BEGIN ISOLATION LEVEL REPEATABLE READ' -c 'SELECT' \
        -c "\\! $PSQL -X -q -d column_type -f $WORK/column.sql" -c 'ALTER EXTENSION idempotency UPDATE' 2>&1 | grep ERROR)"
finish captured
