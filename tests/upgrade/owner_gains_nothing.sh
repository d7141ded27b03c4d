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
# The directory still held the release's install script. Those before 0.5.0 ran the owner's code as a superuser.
wanted='can no longer be installed'
if [[ $EARLIER != 0.[1-4].0 ]]; then wanted='^installed$'; fi
check_match "the owner creates $EARLIER only if its script is safe" "$wanted" "$(as_owner fresh -c BEGIN \
    -c 'DROP EXTENSION idempotency' -c "CREATE EXTENSION idempotency VERSION '$EARLIER'" -c "SELECT 'installed'" 2>&1)"
as_owner captured -c 'ALTER EXTENSION idempotency UPDATE'
check "the update rebinds what the release's install script has bound" '' "$(bound captured)"

# A SECURITY DEFINER function with the name of a function that is new in 0.3.0.
add_member() {
    as_owner "$1" -c 'CREATE FUNCTION configure_operation(point) RETURNS name SECURITY DEFINER RETURN current_user' \
        -c "SET lock_timeout = '1s'" -c 'ALTER EXTENSION idempotency ADD FUNCTION configure_operation(point)'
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

# In the body of a function, a column hides a parameter of the same name. An added column's type can bring casts.
# The update to 0.3.0 rejects added contract columns, and its upsert of a grant depends on every column of that table.
skipped='{}'
if [[ $EARLIER = 0.[12].0 ]]; then skipped='{operation_contract,idempotency_grant}'; fi
copy earlier columns bank
sql -d fresh -v skipped="$skipped" <<'SQL' | as_owner columns 2>/dev/null
SELECT 'CREATE TYPE added AS ENUM ();';
SELECT format('ALTER TABLE IF EXISTS %I %s;', c.relname, string_agg(format('ADD %I added', p.name), ', '))
  FROM pg_class AS c, (SELECT DISTINCT unnest(proargnames) FROM pg_proc WHERE pronamespace = 'public'::regnamespace) AS p (name)
 WHERE c.relnamespace = 'public'::regnamespace AND c.relkind = 'r' AND c.relname <> ALL (:'skipped')
   AND NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = c.oid AND attname = p.name) GROUP BY c.relname;
SQL
as_owner columns -c 'ALTER EXTENSION idempotency UPDATE'
check 'the update uses no added column' '' "$(sql -d columns -c "SELECT pg_describe_object(d.classid, d.objid, 0), a.attname
    FROM pg_depend AS d JOIN pg_attribute AS a ON (a.attrelid, a.attnum) = (d.refobjid, d.refobjsubid)
    WHERE a.atttypid = 'added'::regtype")"

# An update locks and checks only the tables that it uses. These are such a table, and a text and a numeric column of one.
locked='accepted_message RENAME message' used=processed_message name=subscriber number=amount number_type=bigint
if [ "$EARLIER" = 0.6.0 ]; then
    locked='idempotency_record RENAME message' used=idempotency_record name=scope number=attempt number_type=integer
elif [[ $EARLIER != 0.[1-5].0 ]]; then
    locked='operation_contract RENAME lease' used=operation_contract name=keep_request number=max_key_bytes number_type=integer
fi

copy earlier during bank
meanwhile() {
    as_owner during -1 -f "$WORK/built_in"
    # Recent minor versions make ALTER EXTENSION ADD wait for the update.
    check_match 'a member is added, or has to wait' '^$|lock timeout' "$(add_member during 2>&1)"
    is_blocked during 'ALTER SCHEMA public RENAME TO moved'
    is_blocked during "ALTER TABLE $locked TO moved"
}
# The update waits when it first replaces a function.
routines=$(sql -d during -c "SELECT string_agg(oid::regprocedure::text, ', ') FROM pg_proc
    WHERE pronamespace = 'public'::regnamespace AND has_function_privilege('bank', oid, 'EXECUTE WITH GRANT OPTION')")
while_waiting during "GRANT EXECUTE ON ROUTINE $routines TO viewer" 'ALTER EXTENSION idempotency UPDATE' meanwhile
check '  and binds no look-alike' '' "$(bound during)"
check '  and a member that was added meanwhile keeps its owner' bank "$(member_runs_as during)"

# The owner runs the statements on standard input after its updating transaction has taken a snapshot.
# Prints the update's error.
after_change() {
    sql -d postgres -c 'DROP DATABASE IF EXISTS changed' 2>/dev/null
    copy earlier changed bank
    as_owner changed -c "CREATE FUNCTION probe() RETURNS int4 IMMUTABLE LANGUAGE plpgsql AS
        \$\$ BEGIN IF current_user <> 'bank' THEN RAISE 'the probe ran as %', current_user; END IF; RETURN 1; END \$\$"
    cat >"$WORK/change.sql"
    as_owner changed -c 'BEGIN ISOLATION LEVEL REPEATABLE READ' -c 'SELECT' \
        -c "\\! $PSQL -X -q -d changed -f $WORK/change.sql" -c 'ALTER EXTENSION idempotency UPDATE' 2>&1 |
        sed -n 's/^.*ERROR: *//p'
}
REJECTED='cannot update extension "idempotency":'
check 'a column of a custom type' "$REJECTED column \"$name\" of table public.$used has type public.level instead of text" \
    "$(after_change <<SQL
CREATE TYPE level AS ENUM ('use');
CREATE FUNCTION level_text(level) RETURNS text RETURN probe()::text;
CREATE CAST (level AS text) WITH FUNCTION level_text AS IMPLICIT;
ALTER TABLE $used RENAME $name TO original;
ALTER TABLE $used ADD $name level DEFAULT 'use';
SQL
)"
# The views would call the overload.
check 'a column of another built-in type' \
    "$REJECTED column \"$number\" of table public.$used has type smallint instead of $number_type" "$(after_change <<SQL
ALTER TABLE $used RENAME $number TO original;
ALTER TABLE $used ADD $number int2;
CREATE FUNCTION idempotency_credit_state(int2) RETURNS text RETURN probe()::text;
SQL
)"
# In the update from 0.1.0, the column "round" has the name of a built-in function.
table=$used column=$number
if [ "$EARLIER" = 0.1.0 ]; then table=idempotency_purge_state column=round; fi
check 'a missing column' "$REJECTED column \"$column\" of table public.$table is missing" "$(after_change <<SQL
CREATE FUNCTION as_number($table) RETURNS float8 RETURN probe();
CREATE CAST ($table AS float8) WITH FUNCTION as_number AS IMPLICIT;
ALTER TABLE $table RENAME $column TO original;
SQL
)"
# The updates to 0.2.0 and 0.4.0 create a trigger on this table, which evaluates its partition key.
if [[ $EARLIER = 0.[123].0 ]]; then
    check 'a partition key' "$REJECTED table public.idempotency_provider_secret is partitioned" "$(after_change <<'SQL'
ALTER TABLE idempotency_provider_secret RENAME TO original;
CREATE TABLE idempotency_provider_secret (LIKE original) PARTITION BY LIST ((only_one::int4 + probe()));
CREATE TABLE part PARTITION OF idempotency_provider_secret DEFAULT;
SQL
)"
fi
check_match 'another row type for contracts' "^$REJECTED .* operation_contract was replaced" "$(after_change <<'SQL'
ALTER TABLE operation_contract RENAME TO original;
CREATE TABLE operation_contract (LIKE original);
CREATE FUNCTION idempotency_check_contract(contract operation_contract) RETURNS bool RETURN probe() = 1;
SQL
)"

# A role that installed the extension while it was a superuser can replace the functions that the scripts call.
install_earlier
sql -d postgres -c 'CREATE ROLE former LOGIN SUPERUSER' -c 'CREATE DATABASE demoted TEMPLATE template0 OWNER former'
PGUSER=former sql -d demoted -c 'CREATE EXTENSION idempotency' -c 'ALTER ROLE former NOSUPERUSER'
install_today
check_match "an ordinary role's functions" "$REJECTED its functions do not belong to a superuser" \
    "$(PGUSER=former sql -d demoted -c 'ALTER EXTENSION idempotency UPDATE' 2>&1)"
finish captured
