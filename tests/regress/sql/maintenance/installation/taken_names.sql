-- If the name of any of the extension's relations is taken, the installation fails with a short error
-- and changes nothing.
\i tests/regress/helpers/bare.psql
CREATE EXTENSION idempotency;
CREATE TABLE t.name AS
    SELECT DISTINCT c.relname::text AS name
      FROM pg_depend AS d
      JOIN pg_extension AS e ON e.oid = d.refobjid AND d.refclassid = 'pg_extension'::regclass
      JOIN pg_class AS c ON d.classid = 'pg_class'::regclass AND c.oid = d.objid OR d.classid = 'pg_type'::regclass AND c.reltype = d.objid
     WHERE e.extname = 'idempotency' AND d.deptype = 'e';
DROP EXTENSION idempotency;
CREATE TABLE account (number int);
\set VERBOSITY default
CREATE EXTENSION idempotency;
\set VERBOSITY terse
DROP TABLE account;
CREATE FUNCTION t.taken(name text, OUT code text, OUT message text, OUT is_short boolean) LANGUAGE plpgsql AS $$
DECLARE context text;
BEGIN
    EXECUTE format('CREATE TABLE %I ()', name);
    BEGIN
        CREATE EXTENSION idempotency;
    EXCEPTION WHEN OTHERS THEN
        GET STACKED DIAGNOSTICS code = RETURNED_SQLSTATE, message = MESSAGE_TEXT, context = PG_EXCEPTION_CONTEXT;
        is_short := cardinality(string_to_array(context, E'\n')) < 8;
    END;
    EXECUTE format('DROP TABLE %I', name);
END $$;
SELECT count(*) > 20 AS are_many, count(*) FILTER (WHERE a.code <> '42P07' OR a.message <> format('relation "%s" already exists', n.name) OR NOT a.is_short OR a.code IS NULL) AS others
  FROM t.name AS n, t.taken(n.name) AS a;
SELECT count(*) FROM pg_extension WHERE extname = 'idempotency';
