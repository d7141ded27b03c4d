-- Default privileges and overloaded functions that other roles set up before CREATE EXTENSION give them nothing.
-- Installation fails in a schema in which the installer cannot create objects.
\i tests/regress/helpers/bare.psql
\pset null '(null)'
CREATE ROLE idempotency_test_installer;
CREATE ROLE idempotency_test_weak;
SELECT current_database() AS here \gset
GRANT CREATE ON DATABASE :"here" TO idempotency_test_installer;
GRANT USAGE ON SCHEMA t TO PUBLIC;

CREATE SCHEMA shop;
GRANT USAGE ON SCHEMA shop TO PUBLIC;
SET ROLE idempotency_test_installer;
SELECT code, message FROM t.attempt('CREATE EXTENSION idempotency SCHEMA shop');
RESET ROLE;
GRANT CREATE ON SCHEMA shop TO idempotency_test_installer, idempotency_test_weak;

ALTER DEFAULT PRIVILEGES IN SCHEMA shop GRANT ALL ON TABLES TO idempotency_test_weak, PUBLIC;
ALTER DEFAULT PRIVILEGES IN SCHEMA shop GRANT ALL ON FUNCTIONS TO idempotency_test_weak;
ALTER DEFAULT PRIVILEGES FOR ROLE idempotency_test_installer GRANT ALL ON TABLES TO idempotency_test_weak;
SET ROLE idempotency_test_weak;
-- An overload on text, which PostgreSQL would prefer for an untyped literal.
CREATE FUNCTION shop.idempotency_before(text) RETURNS timestamptz IMMUTABLE LANGUAGE sql AS $$ SELECT '-infinity'::timestamptz $$;
-- A function and an operator whose argument types match more exactly than those of the built-in ones.
CREATE FUNCTION shop.format(text, regclass) RETURNS text LANGUAGE sql AS $$ SELECT 'planted' $$;
CREATE FUNCTION shop.same(regclass, regclass) RETURNS boolean LANGUAGE sql AS $$ SELECT true $$;
CREATE OPERATOR shop.= (LEFTARG = regclass, RIGHTARG = regclass, FUNCTION = shop.same);
-- Temporary objects in the installer's session, which hide a system view and a system type.
SET ROLE idempotency_test_installer;
CREATE TEMP VIEW pg_locks AS SELECT * FROM pg_catalog.pg_locks;
CREATE DOMAIN pg_temp.jsonb AS pg_catalog.jsonb;
RESET ROLE;
CREATE FUNCTION t.uses_of_planted() RETURNS bigint LANGUAGE sql AS $$
    SELECT count(*) FROM pg_depend AS d
      LEFT JOIN pg_proc AS p ON d.refclassid = 'pg_proc'::regclass AND d.refobjid = p.oid
      LEFT JOIN pg_operator AS o ON d.refclassid = 'pg_operator'::regclass AND d.refobjid = o.oid
     WHERE 'idempotency_test_weak'::regrole IN (p.proowner, o.oprowner)
        OR (d.refclassid, d.refobjid) IN (('pg_class'::regclass, 'pg_temp.pg_locks'::regclass), ('pg_type'::regclass, 'pg_temp.jsonb'::regtype))
$$;

CREATE FUNCTION t.installed(as_role text) RETURNS TABLE (reads bigint, calls bigint, planted_is_used bigint) LANGUAGE plpgsql AS $$
DECLARE before CONSTANT bigint := t.uses_of_planted();
BEGIN
    EXECUTE format('SET LOCAL ROLE %s', as_role);
    CREATE EXTENSION idempotency SCHEMA shop;
    SET LOCAL ROLE NONE;
    RETURN QUERY
        SELECT (SELECT count(*) FROM pg_class WHERE relnamespace = 'shop'::regnamespace AND relkind IN ('r', 'v')
                   AND has_table_privilege('idempotency_test_weak', oid, 'SELECT, INSERT, UPDATE, DELETE, TRIGGER, REFERENCES, TRUNCATE')),
               (SELECT count(*) FROM pg_proc WHERE pronamespace = 'shop'::regnamespace AND proowner <> 'idempotency_test_weak'::regrole
                   AND has_function_privilege('idempotency_test_weak', oid, 'EXECUTE')),
               t.uses_of_planted() - before;
    DROP EXTENSION idempotency;
END $$;
SELECT * FROM t.installed('idempotency_test_installer');
SELECT * FROM t.installed('NONE');

DROP SCHEMA shop CASCADE;
ALTER DEFAULT PRIVILEGES FOR ROLE idempotency_test_installer REVOKE ALL ON TABLES FROM idempotency_test_weak;
DROP OWNED BY idempotency_test_installer, idempotency_test_weak;
DROP ROLE idempotency_test_installer, idempotency_test_weak;
