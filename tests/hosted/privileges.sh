#!/usr/bin/env bash
# A role has only the access that was granted to it.
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/lib/checks.sh"

as tenant -c 'ALTER DEFAULT PRIVILEGES GRANT ALL ON TABLES TO app' -c 'ALTER DEFAULT PRIVILEGES GRANT ALL ON FUNCTIONS TO app'
is 'it installs' "$(install)" ''
is 'default privileges do not apply' "$(output app \
    -c "SELECT count(*) FROM pg_proc WHERE pronamespace = 'idempotency'::regnamespace AND has_function_privilege(oid, 'EXECUTE')" \
    -c "SELECT count(*) FROM pg_class WHERE relnamespace = 'idempotency'::regnamespace AND has_table_privilege(oid, 'SELECT, DELETE')")" '0 0'
for scopes in "'{a}'" "scope_setting => 'app.tenant'"; do
    is "a scoped grant is not supported: $scopes" "$(output tenant -c "SELECT idempotency.grant_idempotency('app', 'use', $scopes)")" 0A000
done
as tenant -c "SELECT idempotency.grant_idempotency('app', 'use', '{*}')" -c 'INSERT INTO idempotency.account VALUES (1, 1000)' \
    -c 'CREATE SCHEMA shop' -c 'GRANT USAGE, CREATE ON SCHEMA shop TO app' -c "SELECT idempotency.define_operation('refuse:v1', save_refusals => true)"
is 'access use can debit' "$(output app -c "SELECT idempotency.debit_once(1, 'k', 100)")" '{"balance": 900}'
as app -c 'CREATE FUNCTION shop.who(jsonb) RETURNS jsonb RETURN to_jsonb(current_user)'
is "effects run with the caller's privileges" "$(output app -c "SELECT response FROM idempotency.run_once('s', 'who:v1', 'k', '1', 'shop.who(jsonb)')")" '"app"'
is 'refusals are stored' "$(output app -c "SELECT state FROM idempotency.run_sql_once('s', 'refuse:v1', 'k', '1', 'DO ''BEGIN RAISE raise_exception; END''')")" refused
for wrong in NULL "'shop.who(jsonb)', 999" "'now()'"; do
    is "an invalid argument is reported: $wrong" "$(output app -c "SELECT idempotency.run_once('s', 'who:v1', 'wrong', '1', $wrong)")" 22023
done

# These six qualify every name. Any other routine that a granted role can call needs a fixed path or an SQL-standard body.
is "only known routines resolve names under the caller's search_path" "$(output tenant -c BEGIN -c "
    SELECT count(idempotency.grant_idempotency('app', level, '{*}')) FROM unnest('{read,support,operate}'::text[]) AS level" -c "
    SELECT proname || CASE WHEN prosecdef THEN ':definer' ELSE '' END FROM pg_proc
     WHERE pronamespace = 'idempotency'::regnamespace AND NOT EXISTS (SELECT FROM unnest(proconfig) AS s WHERE s ^@ 'search_path=')
       AND (prosecdef OR prosqlbody IS NULL AND has_function_privilege('app', oid, 'EXECUTE')) ORDER BY proname" -c ROLLBACK)" \
    '3 idempotency_call_command idempotency_call_function idempotency_run purge_idempotency run_once run_sql_once'

# PL/pgSQL resolves the types of variables once per session, and must not use the caller's types with the owner's
# privileges. The test compiles the functions through plpgsql_validator under a hostile search_path. Arguments with
# conflicting collations then make the calls reuse those compiled versions.
cat >"$WORK/types.sql" <<'SQL'
CREATE FUNCTION pg_temp.is_caller() RETURNS boolean LANGUAGE plpgsql AS $$ BEGIN IF current_user <> 'app' THEN RAISE 'runs as %', current_user; END IF; RETURN true; END $$;
CREATE DOMAIN pg_temp.text AS pg_catalog.text CHECK (pg_temp.is_caller());
CREATE DOMAIN pg_temp.jsonb AS pg_catalog.jsonb CHECK (pg_temp.is_caller());
CREATE DOMAIN pg_temp.timestamptz AS pg_catalog.timestamptz CHECK (pg_temp.is_caller());
SELECT format('CREATE TEMP TABLE %I (%s)', c.relname, string_agg(format('%I %s', a.attname,
           CASE WHEN a.atttypid IN ('pg_catalog.text'::regtype, 'pg_catalog.jsonb'::regtype, 'pg_catalog.timestamptz'::regtype) THEN 'pg_temp.' || t.typname ELSE t.typname END), ', ' ORDER BY a.attnum))
  FROM pg_class AS c JOIN pg_attribute AS a ON a.attrelid = c.oid AND a.attnum > 0 JOIN pg_type AS t ON t.oid = a.atttypid
 WHERE c.relnamespace = 'idempotency'::regnamespace AND c.relkind IN ('r', 'c') GROUP BY c.relname \gexec
SET search_path = pg_temp, pg_catalog, idempotency;
SELECT count(plpgsql_validator(p.oid)) > 10 FROM pg_proc AS p JOIN pg_language AS l ON l.oid = p.prolang
 WHERE l.lanname = 'plpgsql' AND p.pronamespace = 'idempotency'::regnamespace AND has_function_privilege(p.oid, 'EXECUTE');
RESET search_path;
CREATE TEMP TABLE key (a pg_catalog.text COLLATE "C", b pg_catalog.text COLLATE "POSIX");
INSERT INTO key VALUES ('k', '1');
SET search_path = idempotency;
BEGIN;
SELECT consume_once(a || b, '00000000-0000-0000-0000-000000000001', 1, 1) FROM pg_temp.key;
SELECT verdict FROM pg_temp.key, accept_messages(a || b, ARRAY['1'], '{1}');
SELECT accept_message(a || b, '1', '1') FROM pg_temp.key;
SELECT state FROM pg_temp.key, reserve_request(a || b, 'type:v1', '1', '1');
SELECT request_key FROM current_request();
SELECT state FROM complete_request('1');
SELECT state FROM pg_temp.key, find_request(a || b, 'type:v1', '1');
SELECT state FROM pg_temp.key, abandon_request(a || b, 'type:v1', '2');
SELECT state FROM pg_temp.key, run_sql_once(a || b, 'type:v1', '3', '1', 'SELECT 1');
SELECT state FROM pg_temp.key, begin_attempt(a || b, 'type:v1', '4', '1');
ROLLBACK;
SQL
is "the caller's types are not used" "$(output app -f "$WORK/types.sql")" 't 901 accepted f acquired 1 completed completed abandoned completed acquired'

export PGOPTIONS='-c search_path=idempotency -c client_min_messages=warning'
is 'an internal function cannot commit a pending key' "$(output app -c "SELECT FROM idempotency_begin_effect('s', 'a:v1', 'k', '1', 200, NULL)")" 55000

as app -c "SELECT FROM begin_attempt('s', 'charge:v1', 'k', '1', '1 microsecond')"
as app -c "SELECT FROM begin_attempt('s', 'charge:v1', 'shown', '1', token => md5('')::uuid)" \
    -c "SELECT FROM checkpoint_attempt('s', 'charge:v1', 'shown', md5('')::uuid, 'sent', '2')"
as postgres -c 'CREATE ROLE viewer LOGIN'
# shown ACCESS...: prints what find_attempt shows at these access levels: the request, the recovery data, and whether
# the token and provider key are visible. Then prints how many of its per-level helper functions the role can execute.
shown() {
    as tenant -c "SELECT revoke_idempotency('viewer')" -c "SELECT grant_idempotency('viewer', a, '{*}') FROM string_to_table('$*', ' ') AS a" >/dev/null
    output viewer -c "SELECT request, recovery_data, token IS NOT NULL, provider_key IS NOT NULL FROM find_attempt('s', 'charge:v1', 'shown')" \
        -c "SELECT count(*) FROM pg_proc WHERE proname ~ '^idempotency_(attempt_for_|find_attempt)' AND has_function_privilege(oid, 'EXECUTE')"
}
is 'find_attempt hides columns by access level' "$(shown read), $(shown support), $(shown use), $(shown operate), $(shown use support)" \
    '||f|f 1, 1|2|f|t 1, |2|t|t 1, 1|2|t|t 1, 1|2|t|t 2'
as tenant -c "DELETE FROM idempotency_record WHERE request_key = 'shown'"

OPERATE=(-v ON_ERROR_STOP=0 -c 'SELECT state FROM claim_stale_attempts(1)' -c "SELECT state FROM reconcile_attempt('s', 'charge:v1', 'k', 'refused', 'checked')"
    -c "SELECT forget_request('s', 'charge:v1', 'k')" -c "SELECT forget_scope('t')" -c 'SELECT purge_idempotency_batch(1)' -c 'CALL purge_idempotency()')
VIEWS=(-c 'SELECT kind FROM idempotency_attention' -c "SELECT request, token IS NOT NULL FROM idempotency_keys WHERE operation = 'charge:v1'"
    -c 'SELECT count(*) FROM idempotency_operations')
grant() { as tenant -c "SELECT grant_idempotency('operator', '$1', '{*}')"; }
is 'access use cannot read the views' "$(output app "${VIEWS[@]}")" 42501
grant read
is 'access read sees no requests' "$(output operator "${VIEWS[@]}")" 'stale |f 4'
is 'access read has every view' "$(output operator -c 'SELECT FROM idempotency_purge_progress, idempotency_estimate LIMIT 0' \
    -c "SELECT stale_attempts, executed_total, without_key FROM idempotency_metrics WHERE operation = 'charge:v1'")" '1||'
for role in app operator; do
    is "$role sees the version" "$(output $role -c 'SELECT idempotency_sql_version()')" "$(output tenant -c 'SELECT idempotency_sql_version()')"
done
grant support
is 'access support sees requests' "$(output operator "${VIEWS[@]}")" 'stale 1|f 4'
for role in app operator; do
    is "$role cannot reconcile, erase or purge" "$(output $role "${OPERATE[@]}")" '42501 42501 42501 42501 42501 42501'
    is "  or read the history" "$(output $role -c 'TABLE idempotency_attempt_events')" 42501
done
grant operate
is 'access operate reads the history' "$(output operator -c 'SELECT DISTINCT event FROM idempotency_attempt_events')" begun
is 'access operate can' "$(output operator "${VIEWS[@]}" "${OPERATE[@]}")" 'stale 1|t 4 unknown refused t 0 0'
as tenant -c "SELECT revoke_idempotency('operator', 'operate')"
is 'revoking one level keeps the others' "$(output operator -c "SELECT state FROM find_request('s', 'who:v1', 'k')" -c "SELECT forget_scope('s')")" 'completed 42501'
as tenant -c "SELECT revoke_idempotency('operator')"
is 'revoking all leaves no privilege' "$(output postgres -c 'DROP ROLE operator')" ''
