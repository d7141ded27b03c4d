#!/usr/bin/env bash
# The session's settings for parsing and output change neither the installation, nor the checks, nor a call.
. tests/hosted/lib/checks.sh
PGOPTIONS+=' -c client_min_messages=warning'

ODD="-c quote_all_identifiers=on -c backslash_quote=off -c array_nulls=off
     -c transform_null_equals=on -c DateStyle=SQL,DMY -c IntervalStyle=sql_standard -c TimeZone=Asia/Kathmandu
     -c extra_float_digits=-15 -c bytea_output=escape -c xmloption=document -c client_encoding=LATIN1"
# PostgreSQL 19 no longer accepts this value.
if [ "$MAJOR" -lt 19 ]; then ODD+=' -c standard_conforming_strings=off'; fi
# odd COMMAND...: runs COMMAND with these settings.
odd() { PGOPTIONS="$PGOPTIONS $ODD" "$@"; }

install_edition sql
dump -s >"$WORK/plain"
check 'an update under odd settings changes nothing' '' "$(odd run -f "$INSTALLER"; dump -s | differences "$WORK/plain" -)"
tenant_database sql
check 'odd settings give the same new installation' '' "$(odd run -f "$INSTALLER"; dump -s | differences "$WORK/plain" -)"
SHOW='SHOW quote_all_identifiers; SHOW standard_conforming_strings'
check 'the installer keeps the settings' "$(odd run -c "$SHOW")" "$(odd run -c BEGIN -f "$INSTALLER" -c "$SHOW")"
tenant_database extension
install_edition extension

# The last three calls must fail: a key is reused, an effect has two statements, and an effect is a COPY.
# The field name has a newline and exceeds max_path_bytes, which tests the quoting in the first error.
cat >"$WORK/calls.sql" <<'SQL'
\set VERBOSITY default
\set SHOW_CONTEXT never
\set name_length 300
SET client_encoding = UTF8;
BEGIN;
SELECT FROM configure_operation('a:v1', '{"retention": "1 day 2 hours", "wait_timeout": "1.5 s"}');
SELECT state, extract(epoch FROM expires_at - completed_at) AS seconds
  FROM run_sql_once('s', 'a:v1', 'k', jsonb_build_object(E'a\n' || repeat('b', :name_length), 1), 'SELECT 1');
SELECT state FROM reserve_request('s', 'a:v1', 'open', '1');
SELECT state FROM complete_request('1');
SELECT state FROM begin_attempt('s', 'b:v1', 'k', '1', '1 hour');
SELECT purge_idempotency_batch(10) AS purged, count(*) AS keys FROM idempotency_keys;
\set ON_ERROR_STOP off
\set ON_ERROR_ROLLBACK on
SELECT run_sql_once('s', 'a:v1', 'k', jsonb_build_object(E'a\n' || repeat('b', :name_length), 2), 'SELECT 1');
SELECT run_sql_once('s', 'a:v1', 'two', '1', 'SELECT 1; SELECT 2; ');
SELECT run_sql_once('s', 'a:v1', 'copy', '1', 'COPY account TO STDOUT');
ROLLBACK;
SQL
# The retention of a:v1 is 1 day and 2 hours.
RETENTION_SECONDS=$(((24 + 2) * 60 * 60))
for edition in sql extension; do
    PGDATABASE=$edition
    grant app use operator operate
    check "$edition: odd settings cause no false problem" '' "$(odd problems)"
    usual=$(named results -f "$WORK/calls.sql")
    check_match "$edition: under the usual settings, only the last three calls fail" \
        "^state=completed seconds=$RETENTION_SECONDS.000000 state=acquired state=completed state=acquired \
purged=0 keys=3 ERROR:  idempotency key reused.*ERROR.*ERROR" "$usual"
    check "$edition: odd settings give the same results and errors" "$usual" "$(odd named results -f "$WORK/calls.sql")"

    run -c 'ALTER TABLE account DROP CONSTRAINT account_balance_check' -c 'REVOKE EXECUTE ON FUNCTION debit_once FROM app'
    check "$edition: odd settings hide no real problem" 'constraint "account_balance_check" is missing
the role lacks privileges that the grant gives' "$(odd problems)"
done
