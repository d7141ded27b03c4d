-- idempotency_set_owner() gives a superuser's tables to another role. tests/life/test_restore.py covers its use after a
-- restore; this file covers what it rejects and what it leaves alone.
\i tests/regress/helpers/bare.psql
CREATE ROLE "idempotency_test Owner";
CREATE ROLE idempotency_test_app;
CREATE ROLE idempotency_test_other;
GRANT USAGE ON SCHEMA t TO PUBLIC;
CREATE SCHEMA "The bank";
CREATE EXTENSION idempotency SCHEMA "The bank";
SET search_path = "The bank";
CREATE VIEW t.owners AS
    SELECT DISTINCT c.relkind, CASE WHEN r.rolsuper THEN 'superuser' ELSE r.rolname END AS owner
      FROM pg_class AS c JOIN pg_roles AS r ON r.oid = c.relowner
     WHERE c.relnamespace = '"The bank"'::regnamespace AND c.relkind IN ('r', 'v') ORDER BY 1, 2;
INSERT INTO account VALUES (1, 1000);
SELECT grant_idempotency('idempotency_test_app', 'use', scopes => '{*}');
GRANT SELECT ON account, idempotency_keys TO idempotency_test_other;
GRANT EXECUTE ON FUNCTION configure_operation TO PUBLIC;

-- The role must exist.
SELECT code, message FROM t.attempt('SELECT idempotency_set_owner(NULL)');
SELECT code, message FROM t.attempt('SELECT idempotency_set_owner(0)');

-- The role gets the tables and USAGE on the schema. The views stay with the superuser, and so do the functions.
SELECT idempotency_set_owner('"idempotency_test Owner"');
TABLE t.owners;
SET ROLE idempotency_test_app;
SELECT debit_once(1, 'k', 100);
-- Privileges on tables remain. Those on functions and views remain only if they come from a grant.
RESET ROLE;
SELECT has_table_privilege('idempotency_test_other', 'account', 'SELECT') AS account,
       has_table_privilege('idempotency_test_other', 'idempotency_keys', 'SELECT') AS view,
       has_function_privilege('idempotency_test_other', 'configure_operation'::regproc, 'EXECUTE') AS function;
-- The new owner can revoke what the superuser had granted, but cannot call idempotency_set_owner().
SET ROLE "idempotency_test Owner";
SELECT revoke_idempotency('idempotency_test_app');
SELECT has_function_privilege('idempotency_test_app', 'debit_once'::regproc, 'EXECUTE');
SELECT code, message FROM t.attempt($$SELECT idempotency_set_owner('"idempotency_test Owner"')$$);

-- An ordinary role's tables are not transferred, because its triggers would then run as the new owner.
SELECT grant_idempotency('idempotency_test_app', 'use', scopes => '{*}');
RESET ROLE;
CREATE FUNCTION t.report() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    RAISE NOTICE 'the trigger runs as %', current_user;
    RETURN NULL;
END $$;
SET ROLE "idempotency_test Owner";
CREATE TRIGGER report BEFORE DELETE ON idempotency_grant EXECUTE FUNCTION t.report();
RESET ROLE;
SELECT code, message, hint FROM t.attempt('SELECT idempotency_set_owner(current_user::text::regrole)');
SELECT code, message FROM t.attempt($$SELECT idempotency_set_owner('idempotency_test_other')$$);
TABLE t.owners;
-- A second call for the same owner runs that trigger as the owner, and not as the superuser.
SELECT idempotency_set_owner('"idempotency_test Owner"');
DROP TRIGGER report ON idempotency_grant;

-- Column privileges on views are revoked too, whoever granted them, so the old owner can be dropped.
GRANT SELECT (request_key) ON idempotency_keys TO idempotency_test_app;
GRANT SELECT (operation) ON idempotency_keys TO idempotency_test_app WITH GRANT OPTION;
SET ROLE idempotency_test_app;
GRANT SELECT (operation) ON idempotency_keys TO PUBLIC;
SET ROLE "idempotency_test Owner";
GRANT SELECT (scope) ON idempotency_keys TO idempotency_test_app, PUBLIC;
RESET ROLE;
REASSIGN OWNED BY "idempotency_test Owner" TO idempotency_test_other;
SELECT idempotency_set_owner('idempotency_test_other');
SELECT attname, attacl FROM pg_attribute WHERE attrelid = 'idempotency_keys'::regclass AND attacl IS NOT NULL;
DROP OWNED BY "idempotency_test Owner";
DROP ROLE "idempotency_test Owner";
-- A grantor that inherits the grant option from its grantee defeats CASCADE, so the call fails until that ends.
GRANT SELECT (scope) ON idempotency_keys TO idempotency_test_app WITH GRANT OPTION;
SET ROLE idempotency_test_app;
GRANT SELECT (scope) ON idempotency_keys TO idempotency_test_other WITH GRANT OPTION;
RESET ROLE;
GRANT idempotency_test_other TO idempotency_test_app;
SELECT code, message FROM t.attempt($$SELECT idempotency_set_owner('idempotency_test_other')$$);
REVOKE idempotency_test_other FROM idempotency_test_app;
SELECT idempotency_set_owner('idempotency_test_other');
-- So does a grantor that has become a superuser, also on a function or a whole view.
GRANT EXECUTE ON FUNCTION idempotency_sync_grants TO idempotency_test_app WITH GRANT OPTION;
SET ROLE idempotency_test_app;
GRANT EXECUTE ON FUNCTION idempotency_sync_grants TO PUBLIC;
RESET ROLE;
ALTER ROLE idempotency_test_app SUPERUSER;
SELECT code, message, hint FROM t.attempt($$SELECT idempotency_set_owner('idempotency_test_other')$$);
ALTER ROLE idempotency_test_app NOSUPERUSER;
SELECT idempotency_set_owner('idempotency_test_other');
GRANT SELECT ON idempotency_keys TO idempotency_test_app WITH GRANT OPTION;
SET ROLE idempotency_test_app;
GRANT SELECT ON idempotency_keys TO PUBLIC;
RESET ROLE;
ALTER ROLE idempotency_test_app SUPERUSER;
SELECT code, message FROM t.attempt($$SELECT idempotency_set_owner('idempotency_test_other')$$);
ALTER ROLE idempotency_test_app NOSUPERUSER;
SELECT idempotency_set_owner('idempotency_test_other');
SELECT has_function_privilege('public', 'idempotency_sync_grants'::regproc, 'EXECUTE') AS function,
       has_table_privilege('public', 'idempotency_keys', 'SELECT') AS view;
-- A privilege is also revoked if its grantor has since lost the grant option.
GRANT SELECT ON idempotency_keys TO idempotency_test_app WITH GRANT OPTION;
SET ROLE idempotency_test_app;
GRANT SELECT ON idempotency_keys TO PUBLIC;
RESET ROLE;
ALTER ROLE idempotency_test_app SUPERUSER;
REVOKE ALL ON idempotency_keys FROM idempotency_test_app CASCADE;
ALTER ROLE idempotency_test_app NOSUPERUSER;
SELECT has_table_privilege('public', 'idempotency_keys', 'SELECT') AS orphaned;
SELECT idempotency_set_owner('idempotency_test_other');
SELECT has_table_privilege('public', 'idempotency_keys', 'SELECT') AS orphaned,
       has_table_privilege('idempotency_test_app', 'idempotency_keys', 'SELECT') AS grantor;

DROP EXTENSION idempotency;
DROP OWNED BY idempotency_test_app, idempotency_test_other;
DROP ROLE idempotency_test_app, idempotency_test_other;
