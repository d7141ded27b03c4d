-- The planner rejects a call whose own query reads a table.
\i tests/regress/helpers/start.psql
CREATE TABLE staged (id text PRIMARY KEY, n int) PARTITION BY HASH (id);
CREATE TABLE staged_0 PARTITION OF staged FOR VALUES WITH (MODULUS 2, REMAINDER 0);
CREATE TABLE staged_1 PARTITION OF staged FOR VALUES WITH (MODULUS 2, REMAINDER 1);
CREATE VIEW due AS TABLE staged;
-- Plans each statement, with the call in place of NEW.
CREATE FUNCTION t.plan(VARIADIC statements text[]) RETURNS TABLE (code text, statement text) LANGUAGE sql AS $$
    SELECT a.code, s
      FROM unnest(statements) AS s, t.attempt('EXPLAIN ' || replace(s, 'NEW', 'accept_message(''s'', ''m'')')) AS a
$$;

-- Rejected.
SELECT * FROM t.plan(
    $$SELECT FROM staged WHERE NEW$$,
    $$SELECT NEW FROM due$$,
    $$SELECT FROM staged WHERE accept_position('s', id, n)$$,
    $$SELECT FROM unnest('{m}'::text[]) AS m WHERE m IN (SELECT id FROM staged) AND NEW$$,
    $$INSERT INTO staged SELECT * FROM staged WHERE NEW$$,
    $$UPDATE staged SET n = 1 WHERE NEW$$,
    $$UPDATE staged SET n = 1 FROM NEW AS is_new WHERE is_new$$,
    $$DELETE FROM staged WHERE NEW$$,
    $$MERGE INTO staged USING (VALUES ('m')) AS v (m) ON id = m WHEN MATCHED AND NEW THEN DELETE$$);
\set VERBOSITY default
SELECT FROM staged WHERE accept_message('s', id);
\set VERBOSITY terse

-- Allowed.
SELECT * FROM t.plan(
    $$INSERT INTO staged SELECT 'm' WHERE NEW$$,
    $$INSERT INTO due SELECT 'm' WHERE NEW$$,
    $$INSERT INTO staged SELECT 'm', 1 WHERE NEW ON CONFLICT (id) DO UPDATE SET n = excluded.n RETURNING id$$,
    $$INSERT INTO due SELECT 'm', 1 WHERE NEW ON CONFLICT (id) DO UPDATE SET n = excluded.n$$,
    $$WITH fresh AS MATERIALIZED (SELECT WHERE NEW) UPDATE staged SET n = 1 FROM fresh$$,
    $$WITH job AS (DELETE FROM staged WHERE id = 'm' RETURNING id) SELECT NEW FROM job$$,
    $$SELECT accept_message('s', (SELECT max(id) FROM staged))$$,
    $$SELECT NEW FROM json_to_record('{"id": "m"}') AS r (id text)$$);
