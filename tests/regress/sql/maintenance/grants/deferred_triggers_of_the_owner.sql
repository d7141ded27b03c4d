-- The table owner's deferred trigger fires at COMMIT, after the call has ended. Before PostgreSQL 18, it runs as the
-- session's user. Since 18, it runs as the role that queued it, which is the owner.
\i tests/regress/helpers/bare.psql
CREATE ROLE idempotency_test_owner LOGIN;
CREATE ROLE idempotency_test_app LOGIN;
SELECT current_user AS superuser \gset
SELECT current_database() AS here \gset
GRANT CREATE ON DATABASE :"here" TO idempotency_test_owner;
SET ROLE idempotency_test_owner;
CREATE SCHEMA bank;
CREATE EXTENSION idempotency SCHEMA bank;
GRANT USAGE ON SCHEMA bank TO PUBLIC;
INSERT INTO bank.account VALUES (1, 1000);
SELECT bank.grant_idempotency('idempotency_test_app', 'use', scopes => '{1}');
CREATE TABLE bank.proof (who text);
GRANT INSERT ON bank.proof TO PUBLIC;
CREATE FUNCTION bank.late() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO bank.proof VALUES (current_user);
    RETURN NEW;
END $$;
CREATE CONSTRAINT TRIGGER late AFTER UPDATE ON bank.account DEFERRABLE INITIALLY DEFERRED
    FOR EACH ROW EXECUTE FUNCTION bank.late();
-- The call therefore fails for a caller that has privileges that the owner lacks.
\c - idempotency_test_app
\set VERBOSITY default
SELECT bank.debit_once(1, 'k', 100);
\set VERBOSITY terse
\echo :LAST_ERROR_SQLSTATE
-- It succeeds if the caller makes the trigger immediate. With the trigger deferred, it also fails in a
-- superuser's session.
BEGIN;
SET CONSTRAINTS bank.late IMMEDIATE;
SELECT bank.debit_once(1, 'at once', 100);
ROLLBACK;
\c - :superuser
SELECT bank.debit_once(1, 'k', 100);
SET ROLE idempotency_test_app;
SELECT bank.debit_once(1, 'k', 100);
RESET ROLE;
-- The owner's own call succeeds, and the trigger runs as the owner.
\c - idempotency_test_owner
SELECT bank.debit_once(1, 'k', 100);
SELECT bank.debit_once(1, 'k', 100);
\c - :superuser
TABLE bank.proof;
TRUNCATE bank.proof;
-- If the owner has all of the caller's privileges, the trigger can be deferred, provided that its
-- function sets its own search_path.
GRANT idempotency_test_app TO idempotency_test_owner;
\c - idempotency_test_app
SELECT bank.debit_once(1, 'k1', 100);
\c - idempotency_test_owner
ALTER FUNCTION bank.late() SET search_path = pg_catalog, pg_temp;
\c - idempotency_test_app
SELECT bank.debit_once(1, 'k1', 100);
\c - :superuser
SELECT count(*), bool_and(who = CASE WHEN current_setting('server_version_num')::int < 180000
                                     THEN 'idempotency_test_app' ELSE 'idempotency_test_owner' END) AS as_documented
  FROM bank.proof;
TRUNCATE bank.proof;
-- It still fails if a superuser acts as that caller, because the trigger could fire as the superuser.
SET ROLE idempotency_test_app;
SELECT bank.debit_once(1, 'k3', 100);
RESET ROLE;
REVOKE idempotency_test_app FROM idempotency_test_owner;
-- An immediate trigger runs as the owner on every PostgreSQL version.
SET ROLE idempotency_test_owner;
TRUNCATE bank.proof;
DROP TRIGGER late ON bank.account;
CREATE CONSTRAINT TRIGGER late AFTER UPDATE ON bank.account DEFERRABLE INITIALLY IMMEDIATE
    FOR EACH ROW EXECUTE FUNCTION bank.late();
\c - idempotency_test_app
SELECT bank.debit_once(1, 'k2', 100);
\c - :superuser
TABLE bank.proof;
SET ROLE idempotency_test_owner;
DROP EXTENSION idempotency;
RESET ROLE;
DROP OWNED BY idempotency_test_owner, idempotency_test_app CASCADE;
DROP ROLE idempotency_test_owner, idempotency_test_app;
