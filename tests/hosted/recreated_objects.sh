#!/usr/bin/env bash
# A function or view that a tool recreates under default privileges gives no access. See also wholesale_privileges.sh.
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/lib/checks.sh"

export PGOPTIONS='-c search_path=idempotency -c client_min_messages=error'
as postgres -c 'CREATE ROLE stranger LOGIN' -c 'CREATE ROLE single LOGIN' -c 'CREATE ROLE harmless ROLE stranger'
# Without PUBLIC's privilege, nothing in a recreated function's ACL shows where its privileges came from.
as tenant -c 'ALTER DEFAULT PRIVILEGES REVOKE EXECUTE ON FUNCTIONS FROM PUBLIC' \
    -c 'ALTER DEFAULT PRIVILEGES IN SCHEMA idempotency GRANT EXECUTE ON FUNCTIONS TO stranger, operator, app' \
    -c 'ALTER DEFAULT PRIVILEGES GRANT ALL ON TABLES TO stranger, operator, app'
is 'it installs' "$(install)" ''
as tenant -c "SELECT grant_idempotency('app', 'use', '{*}'), grant_idempotency('operator', 'read', '{*}')" \
    -c 'GRANT EXECUTE ON FUNCTION find_position TO single' -c 'INSERT INTO account VALUES (1, 100)' \
    -c "SELECT FROM begin_attempt('s', 'a:v1', 'k', '1')" -c 'CREATE SCHEMA tool' -c 'GRANT USAGE ON SCHEMA tool TO PUBLIC' >/dev/null
as tenant <<'SQL'
-- Gives objects the privileges that recreating them would, without the need to recreate their dependents.
CREATE PROCEDURE tool.recreate(pattern text) LANGUAGE plpgsql AS $$
BEGIN
    EXECUTE (SELECT string_agg(format('REVOKE ALL ON %1$s FROM single; GRANT ALL ON %1$s TO stranger, operator, app', target), ';')
               FROM idempotency_sql_acls() WHERE object ~ pattern AND object !~ '^TABLE');
END $$;
CREATE VIEW tool.privilege AS
    SELECT o.object, a.grantee::regrole, a.privilege_type FROM idempotency_sql_acls() AS o, aclexplode(o.acl) AS a
     WHERE a.grantee::regrole::text <> 'single';
CREATE TABLE tool.granted AS TABLE tool.privilege;
CREATE VIEW tool.difference AS (TABLE tool.privilege EXCEPT TABLE tool.granted) UNION ALL (TABLE tool.granted EXCEPT TABLE tool.privilege);
SQL
DEBIT="SELECT debit_once(1, 'k', 1)"
POSITION="SELECT find_position('s', 't') IS NULL"
SYNC='SELECT idempotency_sync_grants()'

definition=$(as tenant -c "SELECT pg_get_functiondef('debit_once'::regproc)")
as tenant -c 'DROP FUNCTION debit_once' -c "$definition"
debits() { for role in stranger operator app; do output $role -c "$DEBIT"; done | paste -sd ' ' -; }
is 'only the access level that includes the function can call it' "$(debits)" '42501 42501 {"balance": 99}'
is 'SET ROLE is followed' "$(output postgres -c 'SET ROLE stranger' -c "$DEBIT")" 42501
is "so is a login role that calls through its own function" "$(output stranger -c "CREATE FUNCTION pg_temp.debit() RETURNS jsonb
    SECURITY DEFINER RETURN debit_once(1, 'k', 1)" -c 'SET ROLE harmless' -c 'SELECT pg_temp.debit()' -v VERBOSITY=terse)" \
    'role "harmless" has no access from grant_idempotency() for this call'
is 'a privilege that the owner granted on one function still works' "$(output single -c "$POSITION")" t
is 'verify_idempotency names the remedy' "$(output tenant -c "SELECT problem, next_statement FROM verify_idempotency() WHERE problem ~ '^stranger'")" \
    'stranger has privileges that no access level gives|SELECT idempotency.idempotency_sync_grants();'
is 'which warns, and revokes only those privileges' \
    "$(output tenant -c 'SET client_min_messages = warning' -c "$SYNC" -c 'TABLE tool.difference') $(output single -c "$POSITION") $(debits)" \
    'WARNING:  01000 t 42501 42501 {"balance": 99}'

# Everything except the sentinel, and except one of the two functions that record each access level.
cat >"$WORK/all.sql" <<'SQL'
SELECT format('SELECT FROM %s(%s)', p.proname, (SELECT string_agg('NULL::' || t::regtype, ', ') FROM unnest(p.proargtypes) AS t))
  FROM pg_proc AS p WHERE p.pronamespace = 'idempotency'::regnamespace AND p.prosecdef AND p.prorettype <> 'trigger'::regtype \gexec
CALL purge_idempotency();
SELECT find_attempt('s', 'a:v1', 'k');
SELECT define_operation('b:v1');
SELECT idempotency_sync_grants();
CREATE TEMP TABLE other AS SELECT 's' AS scope, 'a:v1' AS operation, 'k' AS request_key;
SELECT format('CREATE OR REPLACE TRIGGER t AFTER UPDATE ON other FOR EACH ROW EXECUTE FUNCTION %s; UPDATE other SET scope = scope', p.oid::regprocedure)
  FROM pg_proc AS p WHERE p.pronamespace = 'idempotency'::regnamespace AND p.prosecdef AND p.prorettype = 'trigger'::regtype \gexec
SQL
for kept in idempotency_access_ idempotency_attempt_for_; do
    as tenant -c "CALL tool.recreate('^\\w+ (?!grant_idempotency|$kept)')"
    is "all but $kept*: every routine rejects a role without a grant" \
        "$(output stranger -v ON_ERROR_STOP=0 -f "$WORK/all.sql" | xargs -n 1 | sort | uniq -c | xargs)" \
        "$(as tenant -c "SELECT count(*) + 4 FROM pg_proc WHERE pronamespace = 'idempotency'::regnamespace AND prosecdef") 42501"
    is 'no view shows it a record' "$(output stranger -v ON_ERROR_STOP=0 -c 'TABLE idempotency_keys' -c 'TABLE idempotency_attention' \
        -c 'TABLE idempotency_metrics' -c 'TABLE idempotency_estimate' -c 'TABLE idempotency_unfinished_attempt' | sed 's/42501 *//g')" ''
    is 'no view lets it delete one' "$(output stranger -c 'DELETE FROM idempotency_unfinished_attempt')" 55000
    is 'no grantee gains a level' "$(output tenant -c 'SELECT role, access FROM idempotency_grant ORDER BY access') $(debits) $(output app \
        -c "SELECT forget_scope('s')") $(output operator -c 'SELECT request_key, request FROM idempotency_keys')" \
        'operator|read app|use 42501 42501 {"balance": 99} 42501 k| k|'
    is 'idempotency_sync_grants restores the privileges' "$(output tenant -c "$SYNC" -c 'TABLE tool.difference')" ''
done

as tenant -c "CALL tool.recreate('idempotency_access_operate')"
is 'so does the installer' "$(install | sed 's/.*WARNING/WARNING/')$(output tenant -c 'TABLE tool.difference')" 'WARNING:  01000'
as tenant -c 'DROP FUNCTION idempotency_attempt_for_use'
is 'an access level survives the repair of a missing function' "$(install)$(output tenant -c 'TABLE tool.difference')" ''
as tenant -c "CALL tool.recreate('idempotency_access_use')" -c 'DROP FUNCTION idempotency_attempt_for_use'
is 'that repair does not turn a recreated marker into a grant' \
    "$(install | sed 's/.*WARNING/WARNING/') $(output tenant -c "$SYNC" -c 'TABLE tool.difference')$(debits)" \
    'WARNING:  01000 42501 42501 {"balance": 99}'

as tenant -c "CALL tool.recreate('grant_idempotency')"
is 'a recreated sentinel suspends the roles that it was granted to' "$(debits)" '42501 42501 42501'
is 'until they are granted again' "$(output tenant -c "SELECT grant_idempotency('app', 'use', '{*}'), grant_idempotency('operator', 'read', '{*}')" \
    -c 'TABLE tool.difference')" '|'
