#!/usr/bin/env bash
# The session's settings for parsing and output change neither the installation, nor the checks, nor a call.
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/lib/checks.sh"

PLAIN='-c search_path=idempotency -c client_min_messages=warning'
ODD="$PLAIN -c quote_all_identifiers=on -c standard_conforming_strings=off -c backslash_quote=off -c array_nulls=off
     -c transform_null_equals=on -c DateStyle=SQL,DMY -c IntervalStyle=sql_standard -c TimeZone=Asia/Kathmandu
     -c extra_float_digits=-15 -c bytea_output=escape -c xmloption=document -c client_encoding=LATIN1"
export PGOPTIONS=$PLAIN
# PostgreSQL 19 no longer accepts this value.
if [ -n "$(output tenant -c 'SET escape_string_warning = off' -c 'SET standard_conforming_strings = off')" ]; then
    ODD=${ODD/-c standard_conforming_strings=off/}
fi
odd() { PGOPTIONS=$ODD output tenant "$@"; }

is 'it installs' "$(install)" ''
dump -s >"$WORK/plain"
is 'the installer finds nothing to repair, and changes nothing' "$(odd -f "$FILE")$(dump -s | diff "$WORK/plain" -)" ''
new_database sql
is 'a new installation is the same' "$(odd -f "$FILE")$(dump -s | diff "$WORK/plain" -)" ''
is 'the installer keeps the settings' "$(odd -c BEGIN -f "$FILE" -c 'SHOW quote_all_identifiers' -c 'SHOW standard_conforming_strings')" \
    "$(odd -c 'SHOW quote_all_identifiers' -c 'SHOW standard_conforming_strings')"
new_database extension
as tenant -c 'CREATE EXTENSION idempotency SCHEMA idempotency'

cat >"$WORK/calls.sql" <<'SQL'
\set ON_ERROR_STOP off
\set VERBOSITY default
\set SHOW_CONTEXT never
SET client_encoding = UTF8;
BEGIN;
SELECT FROM define_operation('a:v1', retention => '1 day 2 hours'), configure_operation('a:v1', '{"wait_timeout": "1.5 s"}');
SELECT state, extract(epoch FROM expires_at - completed_at) FROM run_sql_once('s', 'a:v1', 'k', jsonb_build_object(E'a\n' || repeat('b', 300), 1), 'SELECT 1');
SELECT state FROM reserve_request('s', 'a:v1', 'open', '1');
SELECT state FROM complete_request('1');
SELECT state FROM begin_attempt('s', 'b:v1', 'k', '1', '1 hour');
SELECT purge_idempotency_batch(10), count(*) FROM idempotency_keys;
\set ON_ERROR_ROLLBACK on
SELECT run_sql_once('s', 'a:v1', 'k', jsonb_build_object(E'a\n' || repeat('b', 300), 2), 'SELECT 1');
SELECT run_sql_once('s', 'a:v1', 'two', '1', 'SELECT 1; SELECT 2; ');
SELECT run_sql_once('s', 'a:v1', 'copy', '1', 'COPY account TO STDOUT');
ROLLBACK;
SQL
for edition in sql extension; do
    export PGDATABASE=$edition
    as tenant -c "SELECT grant_idempotency('app', 'use', '{*}'), grant_idempotency('operator', 'operate', '{*}')" >/dev/null
    is "$edition: verify_idempotency finds no problem" "$(odd -c 'SELECT verify_idempotency()')" ''
    expected=$(output tenant -f "$WORK/calls.sql")
    is "$edition: the calls run" "${expected%% idempotency key reused*}" 'completed|93600.000000 acquired completed acquired 0|3'
    is "$edition: they have the same results and errors" "$(odd -f "$WORK/calls.sql")" "$expected"
    as tenant -c 'ALTER TABLE account DROP CONSTRAINT account_balance_check' -c 'REVOKE EXECUTE ON FUNCTION debit_once FROM app'
    is "$edition: it finds real problems" "$(odd -c 'SELECT problem FROM verify_idempotency()')" \
        'constraint "account_balance_check" is missing the role lacks privileges that the grant gives'
done
