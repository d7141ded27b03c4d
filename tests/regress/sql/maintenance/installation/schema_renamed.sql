-- After the extension's schema is renamed, calls, grants, contracts, triggers and views keep working. Objects in a new
-- schema with the old name are not used.
\i tests/regress/helpers/bare.psql
CREATE ROLE idempotency_test_owner;
CREATE ROLE idempotency_test_app;
SELECT current_database() AS here \gset
GRANT CREATE ON DATABASE :"here" TO idempotency_test_owner;
GRANT USAGE ON SCHEMA t TO PUBLIC;
SET ROLE idempotency_test_owner;
CREATE SCHEMA bank;
CREATE EXTENSION idempotency SCHEMA bank;
GRANT USAGE ON SCHEMA bank TO PUBLIC;
INSERT INTO bank.account VALUES (1, 1000);
SELECT bank.grant_idempotency('idempotency_test_app', 'use', scopes => '{1,s}');
SELECT bank.configure_operation('pay:v1', '{"max_key_bytes": 3}');
RESET ROLE;
-- The extension cannot be moved to another schema.
ALTER EXTENSION idempotency SET SCHEMA public;
\echo :LAST_ERROR_SQLSTATE
CREATE FUNCTION t.calls() RETURNS TABLE (n int, result text, code text, reason text) LANGUAGE sql AS $$
    SELECT v.n, a.result, a.code, a.reason
      FROM (VALUES
        (1, 'debit_once(1, ''k'', 100)'),
        (2, '(debit_request(1, ''k'', 100)).replayed'),
        (3, 'consume_once(''1'', md5(''m'')::uuid, 1, 5)'),
        (4, '(run_sql_once(''s'', ''pay:v1'', ''k'', ''1'', ''SELECT 7'')).response'),
        (5, '(run_sql_once(''s'', ''pay:v1'', ''long'', ''1'', ''SELECT 7'')).response'),
        (6, '(find_request(''s'', ''pay:v1'', ''k'')).state'),
        (7, '(abandon_request(''s'', ''pay:v1'', ''k'')).state'),
        (8, '(run_sql_once(''t'', ''pay:v1'', ''k'', ''1'', ''SELECT 7'')).response')) AS v (n, call),
           (SELECT extnamespace::regnamespace FROM pg_extension WHERE extname = 'idempotency') AS e (schema),
           t.attempt(format('SELECT %s', regexp_replace(v.call, '^[(]?', '\&' || e.schema || '.'))) AS a
     ORDER BY v.n
$$;
GRANT EXECUTE ON FUNCTION t.calls, t.attempt TO PUBLIC;
SET ROLE idempotency_test_app;
SELECT * FROM t.calls();
RESET ROLE;

-- Rename the schema, and fill a schema of the old name with look-alikes. Each of its functions logs any call.
CREATE TABLE t.sprung (what text);
GRANT INSERT ON t.sprung TO PUBLIC;
SET ROLE idempotency_test_owner;
ALTER SCHEMA bank RENAME TO shop;
CREATE SCHEMA bank;
GRANT USAGE ON SCHEMA bank TO PUBLIC;
CREATE TABLE bank.account (LIKE shop.account);
INSERT INTO bank.account VALUES (1, 5);
CREATE TABLE bank.request_result (LIKE shop.request_result);
CREATE TABLE bank.idempotency_record (LIKE shop.idempotency_record);
CREATE TABLE bank.operation_contract (LIKE shop.operation_contract);
CREATE TABLE bank.idempotency_grant (LIKE shop.idempotency_grant);
INSERT INTO bank.idempotency_grant VALUES ('idempotency_test_app', 'use', '{*}');
DO $do$
DECLARE
    p record;
BEGIN
    FOR p IN SELECT proname, pg_get_function_identity_arguments(oid) AS arguments FROM pg_proc
              WHERE pronamespace = 'shop'::regnamespace AND prorettype NOT IN ('trigger'::regtype, 'internal'::regtype) AND proargmodes IS NULL LOOP
        EXECUTE format('CREATE FUNCTION bank.%I(%s) RETURNS void LANGUAGE sql AS $b$INSERT INTO t.sprung VALUES (%L)$b$',
                       p.proname, p.arguments, p.proname);
    END LOOP;
END $do$;
RESET ROLE;
SET ROLE idempotency_test_app;
SELECT * FROM t.calls();
RESET ROLE;
-- Grants and contracts can still be changed, and each change applies at the next call. No look-alike was used.
SET ROLE idempotency_test_owner;
SELECT shop.revoke_idempotency('idempotency_test_app');
SELECT has_function_privilege('idempotency_test_app', 'shop.debit_once(bigint, text, bigint)', 'EXECUTE') AS may_call;
SET ROLE idempotency_test_app;
SELECT DISTINCT code, reason FROM t.calls();
SET ROLE idempotency_test_owner;
SELECT shop.grant_idempotency('idempotency_test_app', 'use', scopes => '{1,t}'), shop.grant_idempotency('idempotency_test_app', 'read', scopes => '{*}');
SELECT shop.configure_operation('pay:v1', '{"max_key_bytes": 4, "save_refusals": true, "retention": null}');
SELECT shop.configure_operation('other:v1', '{"ignored_paths": ["/at"]}');
SELECT shop.drop_operation('other:v1');
SET ROLE idempotency_test_app;
SELECT * FROM t.calls();
SELECT operation, max_key_bytes, save_refusals FROM shop.idempotency_operations WHERE defined;
SET ROLE idempotency_test_owner;
SELECT n, a.code, a.reason, a.message FROM (VALUES
    (1, $$SELECT shop.configure_operation('pay:v1', '{"no_such_setting": 1}')$$),
    (2, $$SELECT shop.configure_operation('bad:v1', '{"max_key_bytes": 0}')$$),
    (3, $$SELECT shop.configure_operation('debit:v1', '{"reconcile": false}')$$),
    (4, $$SELECT shop.drop_operation('none:v1')$$),
    (5, $$INSERT INTO shop.operation_contract (operation) VALUES ('bad')$$),
    (6, $$SELECT shop.grant_idempotency('idempotency_test_app', 'all')$$),
    (7, $$SELECT shop.revoke_idempotency(NULL)$$)) AS v (n, statement), t.attempt(statement) AS a ORDER BY n;
TRUNCATE shop.idempotency_grant, shop.operation_contract;
SET ROLE idempotency_test_app;
SELECT DISTINCT code, reason FROM t.calls();
RESET ROLE;
SELECT code, message FROM t.attempt($$SELECT shop.configure_operation('a:v1', '{}')$$);
TABLE t.sprung;
SELECT (SELECT count(*) FROM bank.request_result), (SELECT count(*) FROM bank.idempotency_record), (SELECT count(*) FROM bank.operation_contract);

-- The functions also work after a rename to a name that needs quoting, and after a rename back to the original.
SET client_min_messages = warning;
DROP SCHEMA bank CASCADE;
RESET client_min_messages;
SET ROLE idempotency_test_owner;
ALTER SCHEMA shop RENAME TO "Shop; --";
SELECT "Shop; --".grant_idempotency('idempotency_test_app', 'use', scopes => '{*}'), "Shop; --".configure_operation('pay:v1', '{}');
SELECT "Shop; --".revoke_idempotency('idempotency_test_app'), "Shop; --".drop_operation('pay:v1');
ALTER SCHEMA "Shop; --" RENAME TO bank;
SELECT bank.grant_idempotency('idempotency_test_app', 'use', scopes => '{1}');
SET ROLE idempotency_test_app;
SELECT bank.debit_once(1, 'k', 100);
RESET ROLE;
DROP EXTENSION idempotency;
DROP OWNED BY idempotency_test_owner, idempotency_test_app;
DROP ROLE idempotency_test_owner, idempotency_test_app;
