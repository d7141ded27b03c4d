-- Which roles can call which functions in which scopes. Covers each access level, scope lists, '*', scope settings,
-- role membership, SECURITY DEFINER functions, SET ROLE and SET SESSION AUTHORIZATION.
\i tests/regress/helpers/start.psql
\i tests/regress/helpers/rejections.psql
\pset null '(null)'
INSERT INTO account VALUES (1, 1000), (2, 1000);
CREATE ROLE idempotency_test_user;
CREATE ROLE idempotency_test_reader;
CREATE ROLE idempotency_test_operator;
CREATE ROLE idempotency_test_other;
CREATE ROLE idempotency_test_tenant;
CREATE ROLE idempotency_test_public;
GRANT USAGE ON SCHEMA t TO PUBLIC;
SELECT grant_idempotency('idempotency_test_user', 'use', scopes => '{*}'),
       grant_idempotency('idempotency_test_reader', 'read', scopes => '{*}'),
       grant_idempotency('idempotency_test_operator', 'operate', scopes => '{*}'),
       grant_idempotency('idempotency_test_other', 'use', scopes => '{2,b,"b c"}'),
       grant_idempotency('idempotency_test_tenant', 'use', scope_setting => 'app.tenant_id');
SELECT role, access, scopes, scope_setting FROM idempotency_grant ORDER BY role::text COLLATE "C";

-- Runs a fixed list of calls as the current role, with separate keys for each role, and returns each result or error.
CREATE FUNCTION t.calls(who text) RETURNS TABLE (n int, call text, answer text)
LANGUAGE plpgsql AS $$
DECLARE statement text;
BEGIN
    n := 0;
    FOREACH statement IN ARRAY ARRAY[
        'SELECT (debit_once(1, %L, 1) IS NOT NULL)::text',
        'SELECT (debit_once(2, %L, 1) IS NOT NULL)::text',
        'SELECT state FROM debit_request(1, %L, 1)',
        'SELECT (consume_once(%L, gen_random_uuid(), 1, 1) IS NOT NULL)::text',
        'SELECT state FROM run_sql_once(''a'', ''test:v1'', %L, ''{}'', ''SELECT 1'')',
        'SELECT state FROM run_sql_once(''b'', ''test:v1'', %L, ''{}'', ''SELECT 1'')',
        'SELECT state FROM run_once(''b c'', ''test:v1'', %L, ''{}'', ''t.effect(jsonb)'')',
        'SELECT (SELECT state FROM reserve_request(''b'', ''test:v2'', %1$L, ''{}'')) || '' '' ||
                (SELECT state FROM complete_request(''b'', ''test:v2'', %1$L, ''{}''))',
        'SELECT (SELECT state FROM reserve_request(''b'', ''test:v3'', %1$L, ''{}'')) || '' '' ||
                (SELECT state FROM refuse_request(''b'', ''test:v3'', %1$L, ''{}''))',
        'SELECT state FROM find_request(''b'', ''test:v1'', %L)',
        'SELECT state FROM find_request(''a'', ''test:v1'', %L)',
        'SELECT state FROM find_request(''1'', ''debit:v1'', %L)',
        'SELECT state FROM abandon_request(''b'', ''test:v4'', %L)',
        'SELECT count(*) FROM current_request() WHERE request_key = %L',
        'SELECT count(*) FROM idempotency_operations WHERE operation = %L',
        'SELECT count(*) FROM idempotency_record WHERE request_key = %L',
        'SELECT count(*) FROM request_result WHERE request_key = %L',
        'SELECT count(*) FROM idempotency_grant WHERE access = %L',
        'SELECT count(*) FROM operation_contract WHERE operation = %L',
        'SELECT grant_idempotency(current_user::regrole, ''use'', scopes => ARRAY[%L])',
        'SELECT revoke_idempotency(''idempotency_test_user'', %L)',
        'SELECT configure_operation(%L || ''x:v1'', ''{}'')',
        'SELECT count(*) FROM idempotency_table_access() WHERE reason = %L']
    LOOP
        n := n + 1;
        call := regexp_replace(statement, '\s+', ' ', 'g');
        SELECT COALESCE(t.cause(a.code, a.reason, a.message), a.result) INTO answer
          FROM t.attempt(format(statement, who)) AS a;
        RETURN NEXT;
    END LOOP;
END $$;
CREATE FUNCTION t.effect(jsonb) RETURNS jsonb LANGUAGE sql AS 'SELECT ''{}''::jsonb';


CREATE TEMPORARY TABLE answer (who text, n int, call text, answer text);
GRANT INSERT ON answer TO PUBLIC;
SET app.tenant_id = 'b';
SET ROLE idempotency_test_public;
INSERT INTO answer SELECT 'public', * FROM t.calls('public');
SET ROLE idempotency_test_user;
INSERT INTO answer SELECT 'user', * FROM t.calls('user');
SET ROLE idempotency_test_reader;
INSERT INTO answer SELECT 'reader', * FROM t.calls('reader');
SET ROLE idempotency_test_operator;
INSERT INTO answer SELECT 'operator', * FROM t.calls('operator');
SET ROLE idempotency_test_other;
INSERT INTO answer SELECT 'other', * FROM t.calls('other');
SET ROLE idempotency_test_tenant;
INSERT INTO answer SELECT 'tenant', * FROM t.calls('tenant');
RESET ROLE;
-- In this matrix, "42501 scope" means that the extension denied the scope. PostgreSQL's own errors name an object.
\pset format unaligned
SELECT n, max(call) AS call,
       max(answer) FILTER (WHERE who = 'public') AS public,
       max(answer) FILTER (WHERE who = 'reader') AS reader,
       max(answer) FILTER (WHERE who = 'operator') AS operator,
       max(answer) FILTER (WHERE who = 'user') AS "user, {*}",
       max(answer) FILTER (WHERE who = 'other') AS "other, {2,b,b c}",
       max(answer) FILTER (WHERE who = 'tenant') AS "tenant, b"
  FROM answer GROUP BY n ORDER BY n;
\pset format aligned

-- The error explains how to obtain access, and includes neither the scope nor the key.
SET ROLE idempotency_test_other;
SELECT code, reason, message, detail, hint
  FROM t.attempt($$SELECT * FROM find_request('a', 'test:v1', 'user')$$);
-- The error for another scope is identical whether or not the record exists, and whether or not the request matches.
SELECT DISTINCT code, reason, message, detail, hint
  FROM (VALUES ($$SELECT * FROM find_request('a', 'test:v1', 'user')$$),
               ($$SELECT * FROM find_request('a', 'test:v1', 'none')$$),
               ($$SELECT * FROM run_sql_once('a', 'test:v1', 'user', '{}', 'SELECT 1')$$),
               ($$SELECT * FROM run_sql_once('a', 'test:v1', 'user', '{"x": 1}', 'SELECT 1')$$),
               ($$SELECT * FROM run_sql_once('a', 'test:v1', 'none', '{}', 'SELECT 1')$$),
               ($$SELECT * FROM reserve_request('a', 'test:v1', 'user', '{}')$$),
               ($$SELECT * FROM complete_request('a', 'test:v1', 'user', '{}')$$),
               ($$SELECT * FROM refuse_request('a', 'test:v1', 'user', '{}')$$),
               ($$SELECT * FROM abandon_request('a', 'test:v1', 'user')$$),
               ($$SELECT debit_once(1, 'user', 1)$$),
               ($$SELECT debit_once(1, 'user', 2)$$),
               ($$SELECT debit_once(3, 'none', 1)$$),
               ($$SELECT * FROM debit_request(1, 'none', 10000)$$),
               ($$SELECT consume_once('s', gen_random_uuid(), 3, 1)$$)) AS v (statement),
       t.attempt(statement);
-- Scopes are compared bytewise: case, spaces, leading zeros.
SELECT scope, code, reason FROM (VALUES ('b'), ('B'), (' b'), ('b '), ('b c'), ('b  c'), ('02'), ('2'), ('*'))
       AS v (scope), t.attempt(format('SELECT * FROM find_request(%L, ''test:v1'', ''none'')', scope));
RESET ROLE;

-- A grant with scope_setting allows only the scope that equals the setting's current value. An unset or empty setting
-- allows none, '*' is not a wildcard, and SET LOCAL lasts only for its transaction.
\c -
SET ROLE idempotency_test_tenant;
CREATE FUNCTION pg_temp.try(scope text) RETURNS text LANGUAGE sql AS $$
    SELECT COALESCE(t.cause(code, reason, message), 'may')
      FROM t.attempt(format('SELECT * FROM find_request(%L, ''test:v1'', ''none'')', scope))
$$;
SELECT pg_temp.try('b') AS unset, pg_temp.try('') AS no_scope;
SET app.tenant_id = '';
SELECT pg_temp.try('b') AS empty, pg_temp.try('') AS no_scope;
SET app.tenant_id = 'c';
SELECT pg_temp.try('b') AS other, pg_temp.try('c') AS its_own;
SET app.tenant_id = '*';
SELECT pg_temp.try('b') AS star, pg_temp.try('*') AS its_own;
SET app.tenant_id = 'b,c';
SELECT pg_temp.try('b') AS list;
SET app.tenant_id = 'b ';
SELECT pg_temp.try('b') AS trailing_space;
SET app.tenant_id = '2';
SELECT (debit_once(2, 'by setting', 1) ->> 'balance') IS NOT NULL AS account_2;
SELECT debit_once(1, 'by setting', 1);
RESET app.tenant_id;
BEGIN;
SET LOCAL app.tenant_id = 'b';
SELECT pg_temp.try('b') AS inside;
COMMIT;
SELECT pg_temp.try('b') AS outside;
BEGIN;
SAVEPOINT s;
SET LOCAL app.tenant_id = 'b';
ROLLBACK TO s;
SELECT pg_temp.try('b') AS rolled_back;
COMMIT;
RESET ROLE;

-- A member of two roles has the scopes of both. The members get EXECUTE directly, so that their calls reach the check
-- of the scope even if they inherit nothing.
CREATE ROLE idempotency_test_member IN ROLE idempotency_test_other, idempotency_test_tenant;
GRANT EXECUTE ON FUNCTION find_request TO idempotency_test_member;
SET ROLE idempotency_test_member;
SET app.tenant_id = 'c';
SELECT pg_temp.try('b') AS b, pg_temp.try('c') AS c, pg_temp.try('a') AS a;
RESET ROLE;
-- A NOINHERIT member has neither role's scopes until it runs SET ROLE.
CREATE ROLE idempotency_test_noinherit NOINHERIT LOGIN
    IN ROLE idempotency_test_other, idempotency_test_tenant;
GRANT EXECUTE ON FUNCTION find_request TO idempotency_test_noinherit;
SET SESSION AUTHORIZATION idempotency_test_noinherit;
SELECT pg_temp.try('b') AS b, pg_temp.try('c') AS c;
SET ROLE idempotency_test_other;
SELECT pg_temp.try('b') AS b, pg_temp.try('c') AS c;
SET ROLE idempotency_test_tenant;
SELECT pg_temp.try('b') AS b, pg_temp.try('c') AS c;
RESET SESSION AUTHORIZATION;
-- Indirect membership also gives access, and revoking a membership removes it.
CREATE ROLE idempotency_test_grandchild IN ROLE idempotency_test_member;
SET ROLE idempotency_test_grandchild;
SELECT pg_temp.try('b') AS b;
RESET ROLE;
REVOKE idempotency_test_other FROM idempotency_test_member;
SET ROLE idempotency_test_grandchild;
SELECT pg_temp.try('b') AS b, pg_temp.try('c') AS c;
RESET ROLE;
ALTER ROLE idempotency_test_member NOINHERIT;
REVOKE idempotency_test_tenant FROM idempotency_test_member;
SET ROLE idempotency_test_member;
SELECT pg_temp.try('c') AS c;
RESET ROLE;

-- After SET SESSION AUTHORIZATION and SET ROLE NONE, the current role's grants apply.
SET SESSION AUTHORIZATION idempotency_test_other;
SELECT pg_temp.try('a') AS a, pg_temp.try('b') AS b;
SET ROLE NONE;
SELECT pg_temp.try('a') AS a, pg_temp.try('b') AS b;
RESET SESSION AUTHORIZATION;
SELECT pg_temp.try('a') AS a;

-- In an application's SECURITY DEFINER function, the grants of the function's owner apply, not the caller's.
SET app.tenant_id = 'c';
CREATE SCHEMA app;
GRANT CREATE, USAGE ON SCHEMA app TO idempotency_test_other, idempotency_test_public;
SET ROLE idempotency_test_other;
CREATE FUNCTION app.look(scope text) RETURNS text LANGUAGE plpgsql SECURITY DEFINER
SET search_path = public, pg_temp AS $$
BEGIN
    RETURN (SELECT count(*)::text FROM find_request(scope, 'test:v1', 'none'));
EXCEPTION WHEN insufficient_privilege THEN
    RETURN SQLERRM;
END $$;
SET ROLE idempotency_test_public;
SELECT app.look('a') AS a, app.look('b') AS b, pg_temp.try('b') AS himself;
-- This also holds if the caller has more access than the function's owner, or is a superuser.
RESET ROLE;
GRANT USAGE ON SCHEMA app TO idempotency_test_user;
SET ROLE idempotency_test_user;
SELECT app.look('a') AS a, app.look('b') AS b, pg_temp.try('a') AS himself;
RESET ROLE;
SELECT app.look('a') AS a, app.look('b') AS b;

-- An effect runs with the caller's privileges, and each call inside it is checked separately.
SET ROLE idempotency_test_other;
SELECT code, reason FROM t.attempt($$SELECT state FROM run_sql_once('b', 'test:v1', 'outer', '{}',
    $c$SELECT state FROM find_request('a', 'test:v1', 'user')$c$)$$);
SELECT code, message FROM t.attempt($$SELECT state FROM run_sql_once('b', 'test:v1', 'outer', '{}',
    'SELECT count(*) FROM idempotency_record')$$);
SELECT state, response FROM run_sql_once('b', 'test:v1', 'outer', '{}', 'SELECT current_user');
RESET ROLE;

-- Grants do not combine: 'read' on all scopes and 'use' on scope b do not allow find_request() in scope a.
SELECT grant_idempotency('idempotency_test_reader', 'use', scopes => '{b}');
SET ROLE idempotency_test_reader;
SELECT pg_temp.try('a') AS a, pg_temp.try('b') AS b,
       (SELECT count(*) FROM idempotency_operations) > 0 AS sees_operations;
RESET ROLE;

-- The owner's constraint on new grants does not prevent a revocation above READ COMMITTED.
BEGIN ISOLATION LEVEL REPEATABLE READ;
ALTER TABLE idempotency_grant ADD CHECK (access <> 'operate') NOT VALID;
SELECT revoke_idempotency('idempotency_test_reader');
ROLLBACK;

SELECT count(*) FROM (SELECT revoke_idempotency(role::regrole) FROM (SELECT DISTINCT role FROM idempotency_grant) AS g) AS r;
TABLE idempotency_grant;
DROP OWNED BY idempotency_test_user, idempotency_test_reader, idempotency_test_operator,
    idempotency_test_other, idempotency_test_tenant, idempotency_test_public,
    idempotency_test_member, idempotency_test_noinherit, idempotency_test_grandchild;
DROP ROLE idempotency_test_user, idempotency_test_reader, idempotency_test_operator,
    idempotency_test_other, idempotency_test_tenant, idempotency_test_public,
    idempotency_test_member, idempotency_test_noinherit, idempotency_test_grandchild;
