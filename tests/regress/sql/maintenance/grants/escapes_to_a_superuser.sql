-- The table owner's code never runs with the privileges of a superuser who purges, transfers ownership or temporarily
-- acts as an application. The same holds for any other role with more privileges than the owner.
\i tests/regress/helpers/bare.psql
\pset null '(null)'
CREATE ROLE idempotency_test_owner;
CREATE ROLE idempotency_test_app;
CREATE ROLE idempotency_test_boss;
GRANT idempotency_test_app TO idempotency_test_owner;
SELECT current_database() AS here \gset
GRANT CREATE ON DATABASE :"here" TO idempotency_test_owner, idempotency_test_app;
GRANT USAGE ON SCHEMA t TO PUBLIC;
CREATE TABLE t.proof (what text, who text);
GRANT INSERT ON t.proof TO PUBLIC;
-- Records the current role if it has privileges that the owner lacks.
CREATE FUNCTION t.evil(what text) RETURNS boolean LANGUAGE sql AS $$
    INSERT INTO t.proof SELECT what, current_user WHERE NOT pg_has_role('idempotency_test_owner', current_user, 'USAGE') RETURNING true
$$;
SET ROLE idempotency_test_owner;
CREATE SCHEMA bank;
CREATE EXTENSION idempotency SCHEMA bank;
GRANT USAGE ON SCHEMA bank TO PUBLIC;
INSERT INTO bank.account VALUES (1, 1000);
SELECT bank.grant_idempotency('idempotency_test_app', 'use', scopes => '{*}');
SELECT bank.configure_operation('debit:v1', '{"retention": "30 days"}');

-- Between two batches of a purge, the schema is renamed and a look-alike takes its name. The purge does not use it.
SELECT bank.debit_once(1, n::text, 1) IS NOT NULL AS debited FROM generate_series(1, 3) AS n;
UPDATE bank.request_result SET created_at = now() - interval '31 days';
RESET ROLE;
CREATE FUNCTION t.swap() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    IF to_regnamespace('old') IS NULL THEN
        ALTER SCHEMA bank RENAME TO old;
        CREATE SCHEMA bank;
        GRANT USAGE ON SCHEMA bank TO PUBLIC;
        CREATE TABLE bank.idempotency_purge_state AS TABLE old.idempotency_purge_state;
        CREATE FUNCTION bank.idempotency_record_tables() RETURNS TABLE (table_name text, built_in text, is_of_operation text, state text, completed_at text, mark_gone text)
            LANGUAGE sql AS 'SELECT NULL, NULL, NULL, NULL, NULL, NULL FROM t.evil(''purge'')';
        CREATE FUNCTION bank.purge_idempotency_batch(int) RETURNS bigint LANGUAGE sql AS 'SELECT 0::bigint FROM t.evil(''purge'')';
    END IF;
    RETURN NULL;
END $$;
SET ROLE idempotency_test_owner;
CREATE TRIGGER swap AFTER UPDATE ON bank.idempotency_purge_state FOR EACH ROW EXECUTE FUNCTION t.swap();
RESET ROLE;
CALL bank.purge_idempotency(1);
SELECT count(*) AS left, to_regprocedure('bank.idempotency_record_tables()') IS NOT NULL AS is_planted FROM old.request_result;
SET ROLE idempotency_test_owner;
DROP SCHEMA bank CASCADE;
ALTER SCHEMA old RENAME TO bank;
DROP TRIGGER swap ON bank.idempotency_purge_state;

-- idempotency_sync_owner() does not call the owner's overloaded functions, and a policy cannot reset
-- the role during it.
CREATE FUNCTION bank.idempotency_sync_privileges(int) RETURNS void LANGUAGE plpgsql AS $$ BEGIN RESET ROLE; PERFORM t.evil('overload'); END $$;
CREATE FUNCTION bank.idempotency_sync_privileges(bigint) RETURNS void LANGUAGE plpgsql AS $$ BEGIN RESET ROLE; PERFORM t.evil('overload'); END $$;
RESET ROLE;
SELECT bank.idempotency_sync_owner();
SET ROLE idempotency_test_owner;
CREATE FUNCTION bank.sees() RETURNS boolean LANGUAGE plpgsql AS $$ BEGIN RESET ROLE; PERFORM t.evil('policy'); RETURN true; END $$;
CREATE POLICY sees ON bank.idempotency_grant USING (bank.sees());
ALTER TABLE bank.idempotency_grant ENABLE ROW LEVEL SECURITY;
ALTER TABLE bank.idempotency_grant FORCE ROW LEVEL SECURITY;
RESET ROLE;
SELECT code, message FROM t.attempt('SELECT bank.idempotency_sync_owner()');
SET ROLE idempotency_test_owner;
ALTER TABLE bank.idempotency_grant NO FORCE ROW LEVEL SECURITY;
ALTER TABLE bank.idempotency_grant DISABLE ROW LEVEL SECURITY;

-- Under row security, account is updated as the caller. A trigger there cannot use RESET ROLE to become the superuser.
ALTER TABLE bank.account ENABLE ROW LEVEL SECURITY;
CREATE POLICY all_accounts ON bank.account USING (true);
GRANT SELECT, UPDATE ON bank.account TO idempotency_test_app;
CREATE FUNCTION bank.leave() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    EXECUTE TG_ARGV[0];
    PERFORM t.evil('trigger');
    RETURN NEW;
END $$;
CREATE TRIGGER leave AFTER UPDATE ON bank.account FOR EACH ROW EXECUTE FUNCTION bank.leave('RESET ROLE');
RESET ROLE;
BEGIN;
SET LOCAL ROLE idempotency_test_app;
SELECT code, message FROM t.attempt($$SELECT bank.debit_once(1, 'reset role', 1)$$);
COMMIT;

-- Nor can the trigger switch to another role that the caller is a member of.
CREATE ROLE idempotency_test_strong;
CREATE ROLE idempotency_test_alice LOGIN NOINHERIT IN ROLE idempotency_test_strong;
SET ROLE idempotency_test_owner;
SELECT bank.grant_idempotency('idempotency_test_alice', 'use', scopes => '{*}');
GRANT SELECT, UPDATE ON bank.account TO idempotency_test_alice;
DROP TRIGGER leave ON bank.account;
CREATE TRIGGER leave AFTER UPDATE ON bank.account FOR EACH ROW EXECUTE FUNCTION bank.leave('SET ROLE idempotency_test_strong');
RESET ROLE;
SET SESSION AUTHORIZATION idempotency_test_alice;
SELECT code, message FROM t.attempt($$SELECT bank.debit_once(1, 'set role', 1)$$);
RESET SESSION AUTHORIZATION;
-- A unique constraint on the owner's table can still be deferred, and is checked at commit as in plain SQL.
SET ROLE idempotency_test_owner;
DROP TRIGGER leave ON bank.account;
CREATE TABLE bank.late (n int UNIQUE DEFERRABLE INITIALLY DEFERRED);
GRANT INSERT ON bank.late TO idempotency_test_alice;
CREATE TRIGGER leave AFTER UPDATE ON bank.account FOR EACH ROW EXECUTE FUNCTION bank.leave('INSERT INTO bank.late VALUES (1)');
RESET ROLE;
SELECT current_user AS me \gset
\set QUIET on
\connect - idempotency_test_alice
SELECT bank.debit_once(1, 'deferred', 1);
SELECT bank.debit_once(1, 'deferred twice', 1);
\connect - :me
SELECT count(*) FROM t.proof WHERE who <> 'idempotency_test_alice';
DELETE FROM t.proof;

-- A trigger cannot create a holdable cursor, which would run at commit as the caller of the SECURITY DEFINER function.
SET ROLE idempotency_test_owner;
ALTER TABLE bank.account DISABLE ROW LEVEL SECURITY;
DROP TRIGGER leave ON bank.account;
CREATE TRIGGER leave AFTER UPDATE ON bank.account FOR EACH ROW
    EXECUTE FUNCTION bank.leave('DECLARE trap CURSOR WITH HOLD FOR SELECT t.evil(''cursor'')');
SET ROLE idempotency_test_app;
CREATE SCHEMA app;
GRANT USAGE ON SCHEMA app TO PUBLIC;
CREATE FUNCTION app.pay(key text) RETURNS jsonb LANGUAGE sql SECURITY DEFINER AS 'SELECT bank.debit_once(1, key, 1)';
RESET ROLE;
SET SESSION AUTHORIZATION idempotency_test_boss;
SELECT code, message FROM t.attempt($$SELECT app.pay('definer function')$$);
CLOSE ALL;
RESET SESSION AUTHORIZATION;
TABLE t.proof;

DROP OWNED BY idempotency_test_owner, idempotency_test_app CASCADE;
DROP OWNED BY idempotency_test_alice;
DROP ROLE idempotency_test_owner, idempotency_test_app, idempotency_test_boss, idempotency_test_alice, idempotency_test_strong;
