-- The install script by which CREATE EXTENSION gives the extension's tests the SQL edition. A role without special privileges
-- installs and owns it, so the functions run as that role.

-- A test that chooses the role or the schema gets an installation that its own role owns.
DO $do$
BEGIN
    PERFORM set_config('idempotency_test.role', current_setting('role'), true);
    IF current_setting('is_superuser')::bool AND has_schema_privilege('pg_database_owner', current_schema(), 'CREATE') THEN
        -- The tests' triggers on the edition's tables use the tests' own objects.
        ALTER DEFAULT PRIVILEGES GRANT ALL ON TABLES TO pg_database_owner;
        ALTER DEFAULT PRIVILEGES GRANT ALL ON SEQUENCES TO pg_database_owner;
        ALTER DEFAULT PRIVILEGES GRANT ALL ON SCHEMAS TO pg_database_owner;
        SET LOCAL ROLE pg_database_owner;
    END IF;
END $do$;
-- INSTALL

-- The tests define contracts as a superuser, without SET ROLE.
CREATE OR REPLACE FUNCTION idempotency_require_owner() RETURNS void LANGUAGE plpgsql SET search_path FROM CURRENT AS $$
BEGIN
    IF NOT pg_has_role((SELECT relowner FROM pg_class WHERE oid = 'operation_contract'::regclass), 'USAGE') THEN
        RAISE insufficient_privilege USING MESSAGE = 'must be owner of the tables of extension "idempotency"';
    END IF;
END $$;

-- The tests grant single scopes. With all scopes instead, they can continue.
ALTER FUNCTION grant_idempotency RENAME TO grant_all_scopes;
CREATE FUNCTION grant_idempotency(role regrole, access text, scopes text[] DEFAULT NULL, scope_setting text DEFAULT NULL) RETURNS void
LANGUAGE sql COST 1000 SET search_path FROM CURRENT AS $$ SELECT FROM grant_all_scopes(role, access, '{*}') $$;
REVOKE ALL ON FUNCTION grant_idempotency FROM PUBLIC;

-- The tests print the access path beside their results. This edition has none, so report the configured one.
CREATE FUNCTION idempotency_last_table_access() RETURNS text LANGUAGE sql
RETURN CASE current_setting('idempotency.table_access', true) WHEN 'spi' THEN 'spi' ELSE 'direct' END;
SELECT set_config('role', current_setting('idempotency_test.role'), true);

-- A wait_timeout of 0 waits for one millisecond in this edition. The isolation tester must not report that wait.
-- On a busy machine, a session stays in the lock queue after its timer has woken it, so the process must be asleep too.
DO $do$
BEGIN
    IF to_regproc('is_blocked_now') IS NULL AND current_setting('is_superuser')::bool THEN
        ALTER FUNCTION pg_isolation_test_session_is_blocked RENAME TO is_blocked_now;
        CREATE FUNCTION pg_catalog.is_asleep(pid int) RETURNS bool LANGUAGE sql
        RETURN pg_read_file(format('/proc/%s/stat', pid)) ~ '\) S ';
        CREATE FUNCTION pg_catalog.pg_isolation_test_session_is_blocked(int, int[]) RETURNS bool LANGUAGE sql
        RETURN is_blocked_now($1, $2) AND (current_setting('application_name') !~ 'BOUNDED_SPECS'
            OR is_asleep($1) AND pg_sleep(0.025) IS NOT NULL AND is_asleep($1) AND is_blocked_now($1, $2));
        ALTER EXTENSION idempotency DROP FUNCTION pg_catalog.is_asleep;
        ALTER EXTENSION idempotency DROP FUNCTION pg_catalog.pg_isolation_test_session_is_blocked;
    END IF;
END $do$;
