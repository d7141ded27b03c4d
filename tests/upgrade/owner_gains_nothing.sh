#!/usr/bin/env bash
# The update scripts run as a superuser on behalf of an ordinary owner. They must not run or bind that role's code, or
# give its objects to a superuser, whatever it does before the update or while the update waits for a lock.
. tests/upgrade/helpers.sh
. tests/upgrade/lib/owner.sh
create_roles
create_owner

# A look-alike is the owner's overload of one of the extension's functions. It raises an error if it is called, and
# 'bound' prints the objects that refer to one. This writes their definitions to WORK/{all,only_text,built_in}.
install_current
new_database fresh bank
as_owner fresh -c 'CREATE EXTENSION idempotency'
list_look_alikes fresh

# The scenarios copy the database 'earlier'. In 'captured', look-alikes exist before the release is installed.
install_earlier
database_with_records earlier bank
new_database captured bank
as_owner captured -1 -f "$WORK/only_text" -c 'CREATE EXTENSION idempotency'
install_current
as_owner captured -c "$UPDATE"
check "the update unbinds the look-alikes that the release's install script bound" '' "$(bound captured)"

# A package update does not remove the release's install script. Those before 0.5.0 ran the owner's code as a superuser.
create_earlier() {
    as_owner fresh -c BEGIN -c 'DROP EXTENSION idempotency' -c "CREATE EXTENSION idempotency VERSION '$EARLIER'" -c ROLLBACK
}
if [[ $EARLIER = 0.[1-4].0 ]]; then
    check_match "the owner cannot install the unsafe $EARLIER" 'can no longer be installed' "$(fails create_earlier)"
else
    check "the owner can still install $EARLIER" '' "$(create_earlier 2>&1)"
fi

# ---- objects that the owner creates before the update ----

# Adds a SECURITY DEFINER function to the extension, with the name of a function that is new in 0.3.0.
add_member() {
    as_owner "$1" -c 'CREATE FUNCTION configure_operation(point) RETURNS name SECURITY DEFINER RETURN current_user' \
        -c "SET lock_timeout = '1s'" -c 'ALTER EXTENSION idempotency ADD FUNCTION configure_operation(point)'
}
member_runs_as() { as_owner "$1" -c 'SELECT configure_operation(point(0, 0))'; }

copy_database earlier before bank
as_owner before -1 -f "$WORK/all"
add_member before
for version in $(update_steps); do
    as_owner before -c "$UPDATE TO '$version'"
    check "the update to $version calls and binds no look-alike" '' "$(bound before)"
done
check 'the steps reach the current version' "$CURRENT" "$(version_in before)"
check 'a function added before the update keeps its owner' bank "$(member_runs_as before)"

# In the body of a function, a column hides a parameter of the same name, and the column's type can have the owner's
# casts. So the owner adds a column to each table for every parameter name of the current version.
skipped='{}'
# The update to 0.3.0 rejects added contract columns, and its upsert of a grant depends on every column of that table.
if [[ $EARLIER = 0.[12].0 ]]; then skipped='{operation_contract,idempotency_grant}'; fi
sql -d fresh -v skipped="$skipped" >"$WORK/add_columns" <<'SQL'
SELECT format('ALTER TABLE IF EXISTS %I %s;', c.relname, string_agg(format('ADD %I added', p.name), ', '))
  FROM pg_class AS c, (SELECT DISTINCT unnest(proargnames) FROM pg_proc WHERE pronamespace = 'public'::regnamespace) AS p (name)
 WHERE c.relnamespace = 'public'::regnamespace AND c.relkind = 'r' AND c.relname <> ALL (:'skipped')
   AND NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = c.oid AND attname = p.name) GROUP BY c.relname;
SQL
copy_database earlier columns bank
as_owner columns -c 'CREATE TYPE added AS ENUM ()' -f "$WORK/add_columns" -c "$UPDATE"
check 'the update uses no added column' '' "$(sql -c "SELECT pg_describe_object(d.classid, d.objid, 0), a.attname
    FROM pg_depend AS d JOIN pg_attribute AS a ON (a.attrelid, a.attnum) = (d.refobjid, d.refobjsubid)
    WHERE a.atttypid = 'added'::regtype")"

# ---- changes while the update waits for a lock ----

# An update locks only the tables that it uses, and those depend on the release.
case $EARLIER in
0.[1-5].0) table=accepted_message column=message ;;
0.6.0) table=idempotency_record column=message ;;
*) table=operation_contract column=lease ;;
esac
meanwhile() {
    as_owner during -1 -f "$WORK/built_in"
    # Recent minor versions make ALTER EXTENSION ADD wait for the update.
    check_match 'adding a function succeeds or has to wait' '^$|lock timeout' "$(add_member during 2>&1 || true)"
    is_blocked during 'ALTER SCHEMA public RENAME TO moved'
    is_blocked during "ALTER TABLE $table RENAME $column TO moved"
}
# An uncommitted GRANT on the functions makes the update wait when it first replaces one.
copy_database earlier during bank
routines=$(sql -c "SELECT string_agg(oid::regprocedure::text, ', ') FROM pg_proc
    WHERE pronamespace = 'public'::regnamespace AND has_function_privilege('bank', oid, 'EXECUTE WITH GRANT OPTION')")
while_waiting during "GRANT EXECUTE ON ROUTINE $routines TO viewer" "$UPDATE" meanwhile
check 'the update binds no look-alike created during its wait' '' "$(bound during)"
check 'a function added during the update keeps its owner' bank "$(member_runs_as during)"

# ---- changes that the update's snapshot does not show ----

# check_rejected LABEL REASON_PATTERN <CHANGE: the owner takes a snapshot, commits the change in a second session, and
# then updates. Each change tries to make the superuser call probe(). The only error must be the update's rejection.
REJECTED='cannot update extension "idempotency":'
check_rejected() {
    cat >"$WORK/change"
    sql -d postgres -c 'DROP DATABASE IF EXISTS changed'
    copy_database earlier changed bank
    as_owner changed -c "CREATE FUNCTION probe() RETURNS int4 IMMUTABLE LANGUAGE plpgsql AS
        \$\$ BEGIN IF current_user <> 'bank' THEN RAISE 'the probe ran as %', current_user; END IF; RETURN 1; END \$\$"
    fails as_owner changed -c 'BEGIN ISOLATION LEVEL REPEATABLE READ' -c SELECT \
        -c "\\! $PSQL -X -q -f $WORK/change" -c "$UPDATE" >"$WORK/errors"
    check_match "$1" "^ERROR: +$REJECTED $2\$" "$(grep ERROR: "$WORK/errors")"
}
# An update checks only the tables that it uses.
case $EARLIER in
0.[1-5].0) table=processed_message text_column=subscriber number_column=amount number_type=bigint ;;
0.6.0) table=idempotency_record text_column=scope number_column=attempt number_type=integer ;;
*) table=operation_contract text_column=keep_request number_column=max_key_bytes number_type=integer ;;
esac

check_rejected 'a column of a custom type is rejected' \
    "column \"$text_column\" of table public.$table has type public.level instead of text" <<SQL
CREATE TYPE level AS ENUM ('use');
CREATE FUNCTION level_text(level) RETURNS text RETURN probe()::text;
CREATE CAST (level AS text) WITH FUNCTION level_text AS IMPLICIT;
ALTER TABLE $table RENAME $text_column TO original;
ALTER TABLE $table ADD $text_column level DEFAULT 'use';
SQL

# The views would call the overload for int2.
check_rejected 'a column of another built-in type is rejected' \
    "column \"$number_column\" of table public.$table has type smallint instead of $number_type" <<SQL
ALTER TABLE $table RENAME $number_column TO original;
ALTER TABLE $table ADD $number_column int2;
CREATE FUNCTION idempotency_credit_state(int2) RETURNS text RETURN probe()::text;
SQL

# If a column is missing, PostgreSQL reads t.name as the call name(t). The update from 0.1.0 uses the column "round",
# which has the name of a built-in function.
if [ "$EARLIER" = 0.1.0 ]; then table=idempotency_purge_state number_column=round; fi
check_rejected 'a missing column is rejected' "column \"$number_column\" of table public.$table is missing" <<SQL
CREATE FUNCTION as_number($table) RETURNS float8 RETURN probe();
CREATE CAST ($table AS float8) WITH FUNCTION as_number AS IMPLICIT;
ALTER TABLE $table RENAME $number_column TO original;
SQL

# The updates to 0.2.0 and 0.4.0 create a trigger on this table, which evaluates its partition key.
if [[ $EARLIER = 0.[123].0 ]]; then
    check_rejected 'a partition key is rejected' 'table public.idempotency_provider_secret is partitioned' <<'SQL'
ALTER TABLE idempotency_provider_secret RENAME TO original;
CREATE TABLE idempotency_provider_secret (LIKE original) PARTITION BY LIST ((only_one::int4 + probe()));
CREATE TABLE part PARTITION OF idempotency_provider_secret DEFAULT;
SQL
fi

check_rejected 'another row type for contracts is rejected' '.* operation_contract was replaced.*' <<'SQL'
ALTER TABLE operation_contract RENAME TO original;
CREATE TABLE operation_contract (LIKE original);
CREATE FUNCTION idempotency_check_contract(contract operation_contract) RETURNS bool RETURN probe() = 1;
SQL

# ---- a former superuser ----

# A role that installed the extension while it was a superuser can replace the functions that the scripts call.
install_earlier
sql -c 'CREATE ROLE former LOGIN SUPERUSER'
new_database demoted former
sql -U former -c 'CREATE EXTENSION idempotency' -c 'ALTER ROLE former NOSUPERUSER'
install_current
check_match 'functions that an ordinary role owns are rejected' "$REJECTED its functions do not belong to a superuser" \
    "$(fails sql -U former -c "$UPDATE")"

check_restore_and_drop_roles captured
