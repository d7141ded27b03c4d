-- The library may be newer than the SQL declarations. An argument that an older declaration lacks is
-- treated as omitted.
\i tests/regress/helpers/start.psql
\pset null '(null)'
SET client_min_messages = warning;
INSERT INTO account VALUES (1, 1000);
CREATE FUNCTION echo(jsonb) RETURNS jsonb LANGUAGE sql AS 'SELECT $1';

-- Declares a C function again under the name "older", with only its first arguments.
CREATE FUNCTION t.declare(function regproc, arguments int) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    f pg_proc;
    types text;
BEGIN
    SELECT * INTO STRICT f FROM pg_proc WHERE oid = function::oid;
    SELECT COALESCE(string_agg(type::regtype::text, ', ' ORDER BY n), '') INTO types
      FROM unnest(f.proargtypes::oid[]) WITH ORDINALITY AS a (type, n) WHERE n <= arguments;
    EXECUTE format('CREATE FUNCTION older(%s) RETURNS %s LANGUAGE c AS %L, %L',
                   types, pg_get_function_result(f.oid), f.probin, f.prosrc);
    ALTER EXTENSION idempotency ADD ROUTINE older;
END $$;
CREATE FUNCTION t.undeclare() RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    ALTER EXTENSION idempotency DROP ROUTINE older;
    DROP ROUTINE older;
END $$;
SELECT t.declare('run_once', 6);
SELECT (o).state, (o).http_status FROM (SELECT older('s', 'test:v1', 'k', '[1]', 'echo(jsonb)', 201) AS o) AS s;
SELECT replayed, http_status FROM run_once('s', 'test:v1', 'k', '[1]', 'echo(jsonb)');
SELECT t.undeclare();
SELECT t.declare('run_sql_once', 6);
SELECT (o).state, (o).response FROM (SELECT older('s', 'test:v1', 'sql', '[1]', 'SELECT 1', 201) AS o) AS s;
SELECT t.undeclare();
SELECT t.declare('reserve_request', 4);
BEGIN;
SELECT (o).state FROM (SELECT older('s', 'test:v1', 'reserved', '[1]') AS o) AS s;
ROLLBACK;
SELECT t.undeclare();
SELECT t.declare('consume_once', 4);
SELECT older('s', '00000000-0000-0000-0000-000000000001', 1, 5);
SELECT t.undeclare();

-- Call every C function with each shorter argument list. None may raise an internal error.
CREATE FUNCTION t.walk(OUT function text, OUT declared int, OUT code text, OUT message text) RETURNS SETOF record LANGUAGE plpgsql AS $$
DECLARE
    f pg_proc;
    nulls text;
BEGIN
    FOR f IN SELECT p.* FROM pg_proc AS p JOIN pg_depend AS d ON d.classid = 'pg_proc'::regclass AND d.objid = p.oid AND d.deptype = 'e'
              WHERE d.refobjid = (SELECT oid FROM pg_extension WHERE extname = 'idempotency')
                AND p.prolang = (SELECT oid FROM pg_language WHERE lanname = 'c') AND p.prorettype NOT IN ('trigger'::regtype, 'internal'::regtype) AND p.prokind = 'f' LOOP
        FOR declared IN 0 .. f.pronargs - 1 LOOP
            PERFORM t.declare(f.oid::regproc, declared);
            SELECT COALESCE(string_agg(format('NULL::%s', type::regtype), ', ' ORDER BY n), '') INTO nulls
              FROM unnest(f.proargtypes::oid[]) WITH ORDINALITY AS a (type, n) WHERE n <= declared;
            SELECT a.code, a.message INTO code, message FROM t.attempt(format('SELECT older(%s)', nulls)) AS a;
            PERFORM t.undeclare();
            function := f.proname;
            RETURN NEXT;
        END LOOP;
    END LOOP;
END $$;
CREATE TABLE t.walked AS SELECT * FROM t.walk();
SELECT count(DISTINCT function) >= 8 AS functions, count(*) > 30 AS declarations FROM t.walked;
SELECT * FROM t.walked WHERE code LIKE 'XX%' OR code LIKE '22000';

DROP EXTENSION idempotency;
