#!/usr/bin/env bash
# A role has only the access levels (use, read, support, operate) that grant_idempotency() gave it.
# SQLSTATE 42501 is insufficient_privilege, 0A000 is feature_not_supported, 22023 is invalid_parameter_value,
# 55000 is object_not_in_prerequisite_state.
# Commands run as tenant, the owner of the database, unless they name another role.
. tests/hosted/lib/checks.sh
PGOPTIONS=''

run -c 'ALTER DEFAULT PRIVILEGES GRANT ALL ON TABLES TO app' -c 'ALTER DEFAULT PRIVILEGES GRANT ALL ON FUNCTIONS TO app'
install_edition sql
check 'default privileges do not apply' 'functions=0 tables=0' "$(named run -U app -c "
    SELECT count(*) AS functions FROM pg_proc
     WHERE pronamespace = 'idempotency'::regnamespace AND has_function_privilege(oid, 'EXECUTE');
    SELECT count(*) AS tables FROM pg_class
     WHERE relnamespace = 'idempotency'::regnamespace AND has_table_privilege(oid, 'SELECT, DELETE')")"
for scopes in "'{a}'" "scope_setting => 'app.tenant'"; do
    check "a scoped grant is not supported: $scopes" 0A000 \
        "$(sqlstate_of run -c "SELECT idempotency.grant_idempotency('app', 'use', $scopes)")"
done

grant app use
run -c 'INSERT INTO idempotency.account VALUES (1, 1000)' -c 'CREATE SCHEMA shop' -c 'GRANT ALL ON SCHEMA shop TO app' \
    -c "SELECT idempotency.configure_operation('refuse:v1', '{\"save_refusals\": true}')"
check 'level use can debit' '{"balance": 900}' "$(run -U app -c "SELECT idempotency.debit_once(1, 'k', 100)")"
run -U app -c 'CREATE FUNCTION shop.who(jsonb) RETURNS jsonb RETURN to_jsonb(current_user)'
run -U app -c "CREATE FUNCTION shop.answer(text[], text[], jsonb[]) RETURNS TABLE (n bigint, r jsonb) BEGIN ATOMIC SELECT 1, \$3[1]; END"
check "effects run with the caller's privileges" '"app"' \
    "$(run -U app -c "SELECT response FROM idempotency.run_once('s', 'who:v1', 'k', '1', 'shop.who(jsonb)')")"
check 'level use can store a refusal' refused "$(run -U app \
    -c "SELECT state FROM idempotency.run_sql_once('s', 'refuse:v1', 'k', '1', 'DO ''BEGIN RAISE raise_exception; END''')")"
INVALID_STATUS=999
for wrong in NULL "'shop.who(jsonb)', $INVALID_STATUS" "'now()'"; do
    check "an invalid effect or status is reported: $wrong" 22023 \
        "$(sqlstate_of run -U app -c "SELECT idempotency.run_once('s', 'who:v1', 'wrong', '1', $wrong)")"
done

# These seven qualify every name. Any other routine that a granted role can call needs a fixed path or an SQL-standard body.
KNOWN='idempotency_call_command idempotency_call_function idempotency_run purge_idempotency run_batch run_once run_sql_once'
check "only known routines resolve names under the caller's search_path" "$KNOWN" "$(results -c "BEGIN;
    SELECT idempotency.grant_idempotency('app', unnest('{read,support,operate}'::text[]), '{*}');
    SELECT proname || CASE WHEN prosecdef THEN ':definer' ELSE '' END FROM pg_proc
     WHERE pronamespace = 'idempotency'::regnamespace
       AND NOT EXISTS (SELECT FROM unnest(proconfig) AS s WHERE s ^@ 'search_path=')
       AND (prosecdef OR prosqlbody IS NULL AND has_function_privilege('app', oid, 'EXECUTE')) ORDER BY proname" -c ROLLBACK)"

# PL/pgSQL resolves the types of variables once per session, and must not use the caller's types with the owner's
# privileges. The test compiles the functions through plpgsql_validator under a hostile search_path. Arguments with
# conflicting collations then make the calls reuse those compiled versions.
# The temporary domains, and the temporary copies of the row types, raise an error when the owner uses them.
named run -U app >"$WORK/types" <<'SQL'
CREATE FUNCTION pg_temp.is_caller() RETURNS boolean LANGUAGE plpgsql
    AS $$ BEGIN IF current_user <> 'app' THEN RAISE 'runs as %', current_user; END IF; RETURN true; END $$;
CREATE DOMAIN pg_temp.text AS pg_catalog.text CHECK (pg_temp.is_caller());
CREATE DOMAIN pg_temp.jsonb AS pg_catalog.jsonb CHECK (pg_temp.is_caller());
CREATE DOMAIN pg_temp.timestamptz AS pg_catalog.timestamptz CHECK (pg_temp.is_caller());
SELECT format('CREATE TEMP TABLE %I (%s)', c.relname, string_agg(format('%I %s%s', a.attname,
           CASE WHEN t.typname IN ('text', 'jsonb', 'timestamptz') THEN 'pg_temp.' END, t.typname), ', ' ORDER BY a.attnum))
  FROM pg_class AS c JOIN pg_attribute AS a ON a.attrelid = c.oid AND a.attnum > 0 JOIN pg_type AS t ON t.oid = a.atttypid
 WHERE c.relnamespace = 'idempotency'::regnamespace AND c.relkind IN ('r', 'c') GROUP BY c.relname \gexec
SET search_path = pg_temp, pg_catalog, idempotency;
-- Any low bound shows that the query has found the functions.
SELECT count(plpgsql_validator(p.oid)) > 10 AS compiled FROM pg_proc AS p JOIN pg_language AS l ON l.oid = p.prolang
 WHERE l.lanname = 'plpgsql' AND p.pronamespace = 'idempotency'::regnamespace AND has_function_privilege(p.oid, 'EXECUTE');
RESET search_path;
CREATE TEMP TABLE key (a pg_catalog.text COLLATE "C", b pg_catalog.text COLLATE "POSIX");
INSERT INTO key VALUES ('k', '1');
SET search_path = idempotency;
BEGIN;
SELECT consume_once(a || b, '00000000-0000-0000-0000-000000000001', 1, 1) FROM pg_temp.key;
SELECT verdict FROM pg_temp.key, accept_messages(a || b, ARRAY['1'], '{1}');
SELECT accept_message((SELECT a || b FROM pg_temp.key), '1', '1');
SELECT state FROM pg_temp.key, reserve_request(a || b, 'type:v1', '1', '1');
SELECT request_key FROM current_request();
SELECT state FROM complete_request('1');
SELECT state FROM pg_temp.key, find_request(a || b, 'type:v1', '1');
SELECT state FROM pg_temp.key, abandon_request(a || b, 'type:v1', '2');
SELECT state FROM pg_temp.key, run_sql_once(a || b, 'type:v1', '3', '1', 'SELECT 1');
SELECT state FROM pg_temp.key, begin_attempt(a || b, 'type:v1', '4', '1');
SELECT verdict FROM pg_temp.key, debit_batch('{1}', ARRAY[a || b], '{1}');
SELECT verdict FROM pg_temp.key,
    run_batch(ARRAY[a || b], 'type:v1', '{5}', '{1}', 'shop.answer(pg_catalog.text[], pg_catalog.text[], pg_catalog.jsonb[])');
ROLLBACK;
SQL
# consume_once adds 1 to the balance of 900 that the debit above has left.
check "no call uses the caller's types" "compiled=t consume_once=901 verdict=accepted accept_message=f state=acquired \
request_key=1 state=completed state=completed state=abandoned state=completed state=acquired verdict=completed verdict=completed" \
    "$(<"$WORK/types")"

PGOPTIONS='-c search_path=idempotency -c client_min_messages=warning'
check 'an internal function cannot commit a pending key' 55000 \
    "$(sqlstate_of run -U app -c "SELECT FROM idempotency_begin_effect('s', 'a:v1', 'k', '1', 200, NULL)")"
check 'an internal function cannot commit the pending keys of a batch' 55000 \
    "$(sqlstate_of run -U app -c "SELECT FROM idempotency_begin_batch('{s,s}', 'a:v1', '{k,l}', '{1,1}', NULL)")"

# find_attempt() hides columns by access level. This attempt has the request 1 and the recovery data 2.
run -U app -c "SELECT FROM begin_attempt('s', 'charge:v1', 'shown', '1', token => md5('')::uuid)" \
    -c "SELECT FROM checkpoint_attempt('s', 'charge:v1', 'shown', md5('')::uuid, 'sent', '2')"
run -U postgres -c 'CREATE ROLE viewer LOGIN'
# shown_to LEVEL...: prints what a role with only these levels sees of the attempt, and how many of find_attempt's
# per-level helper functions it can execute.
shown_to() {
    run -c "SELECT revoke_idempotency('viewer'); SELECT grant_idempotency('viewer', string_to_table('$*', ' '), '{*}')" >&2
    named run -U viewer -c "
        SELECT request, recovery_data AS data, token IS NOT NULL AS token, provider_key IS NOT NULL AS provider_key
          FROM find_attempt('s', 'charge:v1', 'shown');
        SELECT count(*) AS helpers FROM pg_proc
         WHERE proname ~ '^idempotency_(attempt_for_|find_attempt)' AND has_function_privilege(oid, 'EXECUTE')"
}
check 'level read sees no details' 'request= data= token=f provider_key=f helpers=1' "$(shown_to read)"
check 'level support sees no token' 'request=1 data=2 token=f provider_key=t helpers=1' "$(shown_to support)"
check 'level use sees no request' 'request= data=2 token=t provider_key=t helpers=1' "$(shown_to use)"
check 'level operate sees everything' 'request=1 data=2 token=t provider_key=t helpers=1' "$(shown_to operate)"
check 'two levels add up' 'request=1 data=2 token=t provider_key=t helpers=2' "$(shown_to use support)"
run -c "DELETE FROM idempotency_record WHERE request_key = 'shown'"

# An attempt's lease expires. The role operator gets one level after another, until it can resolve the attempt.
run -U app -c "SELECT FROM begin_attempt('s', 'charge:v1', 'k', '1', '1 microsecond')"
VIEWS="SELECT kind FROM idempotency_attention;
    SELECT request, token IS NOT NULL AS token FROM idempotency_keys WHERE operation = 'charge:v1';
    SELECT count(*) AS operations FROM idempotency_operations"
# The three built-in operations, and refuse:v1.
OPERATIONS=4
MAINTENANCE=('SELECT state FROM claim_stale_attempts(1)'
    "SELECT state FROM reconcile_attempt('s', 'charge:v1', 'k', 'refused', 'checked')"
    "SELECT forget_request('s', 'charge:v1', 'k')" "SELECT forget_scope('t')"
    'SELECT purge_idempotency_batch(1) AS purged' 'CALL purge_idempotency()')
check 'level use cannot read the views' "$(denied view idempotency_attention)" "$(until_rejection run -U app -c "$VIEWS")"

grant operator read
check 'the views hide requests from level read' "kind=stale request= token=f operations=$OPERATIONS" \
    "$(named run -U operator -c "$VIEWS")"
check 'level read has the monitoring views' 'stale_attempts=1 executed_total= without_key=' \
    "$(named run -U operator -c 'SELECT FROM idempotency_purge_progress, idempotency_estimate LIMIT 0' \
        -c "SELECT stale_attempts, executed_total, without_key FROM idempotency_metrics WHERE operation = 'charge:v1'")"
version=$(run -c 'SELECT idempotency_sql_version()')
for role in app operator; do
    check "$role sees the version" "$version" "$(run -U $role -c 'SELECT idempotency_sql_version()')"
done

grant operator support
check 'the views show requests to level support' "kind=stale request=1 token=f operations=$OPERATIONS" \
    "$(named run -U operator -c "$VIEWS")"
for role in app operator; do
    check "$role cannot reconcile, erase or purge" \
        "$(denied function claim_stale_attempts forget_request forget_scope purge_idempotency_batch reconcile_attempt
            denied procedure purge_idempotency)" "$(rejections $role "${MAINTENANCE[@]}")"
    check "$role cannot read the history" "$(denied view idempotency_attempt_events)" \
        "$(until_rejection run -U $role -c 'TABLE idempotency_attempt_events')"
done

grant operator operate
check 'level operate reads the history' begun "$(run -U operator -c 'SELECT DISTINCT event FROM idempotency_attempt_events')"
check 'the views show tokens to level operate' "kind=stale request=1 token=t operations=$OPERATIONS" \
    "$(named run -U operator -c "$VIEWS")"
check 'level operate can reconcile, erase and purge' 'state=unknown state=refused forget_request=t forget_scope=0 purged=0' \
    "$(printf '%s;\n' "${MAINTENANCE[@]}" | named run -U operator)"

run -c "SELECT revoke_idempotency('operator', 'operate')"
check 'revoking one level keeps the others' "completed $(denied function forget_scope)" \
    "$(until_rejection run -U operator -c "SELECT state FROM find_request('s', 'who:v1', 'k')" -c "SELECT forget_scope('s')")"
run -c "SELECT revoke_idempotency('operator')"
check 'a role can be dropped once all levels are revoked' '' "$(run -U postgres -c 'DROP ROLE operator')"
