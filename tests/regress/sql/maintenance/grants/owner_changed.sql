-- The tables' owner is changed by ALTER TABLE and by REASSIGN OWNED, and roles are renamed. Callers keep working. After
-- a superuser runs idempotency_sync_owner(), the new owner can grant access, and the old one cannot.
\i tests/regress/helpers/bare.psql
\i tests/regress/helpers/rejections.psql
CREATE ROLE idempotency_test_first;
CREATE ROLE "idempotency_test Second";
CREATE ROLE idempotency_test_third;
CREATE ROLE idempotency_test_app;
CREATE ROLE idempotency_test_reader;
SELECT current_database() AS here \gset
GRANT CREATE ON DATABASE :"here" TO idempotency_test_first;
GRANT USAGE ON SCHEMA t TO PUBLIC;
SET ROLE idempotency_test_first;
CREATE SCHEMA bank;
CREATE EXTENSION idempotency SCHEMA bank;
GRANT USAGE ON SCHEMA bank TO PUBLIC;
INSERT INTO bank.account VALUES (1, 1000);
SELECT bank.grant_idempotency('idempotency_test_app', 'use', scopes => '{1,s}'), bank.grant_idempotency('idempotency_test_reader', 'read', scopes => '{*}');
SELECT bank.configure_operation('pay:v1', '{"max_key_bytes": 3}');
RESET ROLE;
CREATE FUNCTION t.calls() RETURNS TABLE (n int, result text, cause text) LANGUAGE sql AS $$
    SELECT v.n, a.result, t.cause(a.code, a.reason, a.message)
      FROM (VALUES
        (1, 'bank.debit_once(1, ''k'', 100)'),
        (2, 'bank.debit_once(1, md5(clock_timestamp()::text), 1) IS NOT NULL'),
        (3, 'bank.consume_once(''1'', md5(clock_timestamp()::text)::uuid, 1, 1) > 0'),
        (4, '(bank.run_sql_once(''s'', ''pay:v1'', ''k'', ''1'', ''SELECT 7'')).response'),
        (5, '(bank.run_sql_once(''s'', ''pay:v1'', ''long'', ''1'', ''SELECT 7'')).response'),
        (6, '(bank.find_request(''t'', ''pay:v1'', ''k'')).state')) AS v (n, call),
           t.attempt('SELECT ' || call) AS a ORDER BY v.n
$$;
-- Summarizes privileges by grantor and grantee, except those of the superuser.
CREATE FUNCTION t.held() RETURNS TABLE (grantor text, grantee text, functions bigint, views bigint, grantable boolean) LANGUAGE sql AS $$
    SELECT CASE a.grantor WHEN 10 THEN 'superuser' ELSE a.grantor::regrole::text END, CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END,
           count(*) FILTER (WHERE kind = 'f'), count(*) FILTER (WHERE kind = 'v'), a.is_grantable
      FROM (SELECT 'f', proacl FROM pg_proc WHERE pronamespace = 'bank'::regnamespace
            UNION ALL SELECT 'v', relacl FROM pg_class WHERE relnamespace = 'bank'::regnamespace AND relkind = 'v') AS o (kind, acl), aclexplode(acl) AS a
     WHERE a.grantee <> 10 GROUP BY a.grantor, a.grantee, a.is_grantable ORDER BY 1, 2
$$;
SET ROLE idempotency_test_app;
SELECT * FROM t.calls();
RESET ROLE;
SELECT * FROM t.held();

-- Transfer every table to another owner. The application's calls give the same results.
SELECT format('ALTER TABLE bank.%I OWNER TO "idempotency_test Second"', relname) FROM pg_class
 WHERE relnamespace = 'bank'::regnamespace AND relkind = 'r' ORDER BY relname \gexec
SET ROLE idempotency_test_app;
SELECT * FROM t.calls();
-- Neither the new owner nor the old one can manage grants until idempotency_sync_owner() has run.
SET ROLE "idempotency_test Second";
SELECT a.code, a.message FROM t.attempt($$SELECT bank.grant_idempotency('idempotency_test_reader', 'use', scopes => '{2}')$$) AS a;
SELECT a.code, a.message FROM t.attempt($$SELECT bank.idempotency_sync_owner()$$) AS a;
SET ROLE idempotency_test_first;
SELECT a.code, a.message, a.hint FROM t.attempt($$SELECT bank.grant_idempotency('idempotency_test_reader', 'use', scopes => '{2}')$$) AS a;
SELECT a.code, a.message, a.hint FROM t.attempt($$SELECT bank.idempotency_sync_owner()$$) AS a;
RESET ROLE;
SELECT bank.idempotency_sync_owner();
SHOW role;
SELECT * FROM t.held();
SET ROLE idempotency_test_app;
SELECT * FROM t.calls();
SET ROLE idempotency_test_first;
SELECT a.code, a.message FROM t.attempt($$SELECT bank.debit_once(1, 'k', 100)$$) AS a;
SET ROLE "idempotency_test Second";
SELECT bank.debit_once(1, 'k', 100);
SELECT bank.revoke_idempotency('idempotency_test_app');
SELECT * FROM t.held();
SELECT bank.grant_idempotency('idempotency_test_app', 'use', scopes => '{1,t}'), bank.configure_operation('pay:v1', '{"max_key_bytes": 4}'), bank.drop_operation('pay:v1');
SET ROLE idempotency_test_app;
SELECT * FROM t.calls();
RESET ROLE;
-- Running idempotency_sync_owner() again, as another superuser role, changes nothing.
CREATE ROLE idempotency_test_boss SUPERUSER;
SET ROLE idempotency_test_boss;
SELECT bank.idempotency_sync_owner();
SHOW role;
RESET ROLE;
DROP ROLE idempotency_test_boss;
SELECT * FROM t.held();

-- After REASSIGN OWNED, dropping the old owner removes the privileges that it granted.
-- idempotency_sync_owner() restores them.
REASSIGN OWNED BY "idempotency_test Second" TO idempotency_test_third;
SET ROLE idempotency_test_app;
SELECT * FROM t.calls();
RESET ROLE;
DROP OWNED BY "idempotency_test Second";
SET ROLE idempotency_test_app;
SELECT * FROM t.calls();
RESET ROLE;
DROP ROLE "idempotency_test Second";
SELECT * FROM t.held();
SELECT bank.idempotency_sync_owner();
SELECT * FROM t.held();
SET ROLE idempotency_test_app;
SELECT * FROM t.calls();
RESET ROLE;

-- Calls, grants and revocations keep working after the owner and a caller are renamed.
ALTER ROLE idempotency_test_third RENAME TO "idempotency_test Bank";
ALTER ROLE idempotency_test_app RENAME TO "idempotency_test App";
SET ROLE "idempotency_test App";
SELECT * FROM t.calls();
SET ROLE "idempotency_test Bank";
SELECT role, access, scopes FROM bank.idempotency_grant ORDER BY access;
SELECT bank.revoke_idempotency('"idempotency_test App"');
SET ROLE "idempotency_test App";
SELECT * FROM t.calls();
SET ROLE "idempotency_test Bank";
SELECT bank.grant_idempotency('"idempotency_test App"', 'use', scopes => '{1}'), bank.configure_operation('pay:v1', '{}');
SET ROLE "idempotency_test App";
SELECT * FROM t.calls();
RESET ROLE;
SELECT balance = 1000 - 100 - d.debits + d.messages AS exact FROM bank.account,
    (SELECT (SELECT count(*) FROM bank.request_result WHERE request_key <> 'k') AS debits, (SELECT count(*) FROM bank.processed_message) AS messages) AS d;
DROP EXTENSION idempotency;
DROP OWNED BY idempotency_test_first, "idempotency_test Bank", "idempotency_test App", idempotency_test_reader;
DROP ROLE idempotency_test_first, "idempotency_test Bank", "idempotency_test App", idempotency_test_reader;
