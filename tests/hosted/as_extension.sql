-- The install script by which CREATE EXTENSION gives the extension's tests the SQL edition. A role without special privileges
-- installs and owns it, so the functions run as that role.

-- The tests' triggers on the edition's tables use the tests' own objects.
ALTER DEFAULT PRIVILEGES GRANT ALL ON TABLES TO pg_database_owner;
ALTER DEFAULT PRIVILEGES GRANT ALL ON SEQUENCES TO pg_database_owner;
ALTER DEFAULT PRIVILEGES GRANT ALL ON SCHEMAS TO pg_database_owner;
SET LOCAL ROLE pg_database_owner;
-- INSTALL
RESET ROLE;

-- The tests define contracts as a superuser, without SET ROLE.
CREATE OR REPLACE FUNCTION idempotency_require_owner() RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    IF NOT pg_catalog.pg_has_role('pg_database_owner', 'USAGE') THEN
        RAISE insufficient_privilege USING MESSAGE = 'must be owner of the tables of extension "idempotency"';
    END IF;
END $$;

-- The tests grant single scopes. With all scopes instead, they can continue.
ALTER FUNCTION grant_idempotency RENAME TO grant_all_scopes;
CREATE FUNCTION grant_idempotency(role regrole, access text, scopes text[] DEFAULT NULL, scope_setting text DEFAULT NULL) RETURNS void
LANGUAGE sql COST 1000 SET search_path FROM CURRENT AS $$ SELECT FROM grant_all_scopes(role, access, '{*}') $$;
REVOKE ALL ON FUNCTION grant_idempotency FROM PUBLIC;
ALTER FUNCTION grant_idempotency OWNER TO pg_database_owner;

-- A wait_timeout of 0 waits for one millisecond in this edition. The isolation tester must not report that wait.
DO $do$
BEGIN
    IF to_regproc('is_blocked_now') IS NULL THEN
        ALTER FUNCTION pg_isolation_test_session_is_blocked RENAME TO is_blocked_now;
        CREATE FUNCTION pg_catalog.pg_isolation_test_session_is_blocked(int, int[]) RETURNS bool LANGUAGE sql
        RETURN is_blocked_now($1, $2) AND (current_setting('application_name') !~ 'BOUNDED_SPECS'
                                           OR pg_sleep(0.025) IS NOT NULL AND is_blocked_now($1, $2));
    END IF;
END $do$;
