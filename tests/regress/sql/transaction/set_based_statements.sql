-- Calls inside statements that process many rows.
\i tests/regress/helpers/start.psql
\i tests/regress/helpers/alone.psql
CREATE TABLE staged (id text, status text, amount int8);
CREATE TABLE booked (id text);
INSERT INTO staged VALUES ('e1', 'settled', 60), ('e2', 'pending', 60);
CREATE FUNCTION is_settled(status text) RETURNS bool LANGUAGE plpgsql AS $$BEGIN RETURN status = 'settled'; END$$;

-- A scan evaluates its other conditions first, even one in PL/pgSQL, so a row that they reject is not recorded.
PREPARE load AS INSERT INTO booked SELECT id FROM staged
 WHERE NOT (run_sql_once('load', 'load:v1', id, '1', 'SELECT 1')).replayed AND is_settled(status);
EXECUTE load;
SELECT request_key FROM idempotency_record;
UPDATE staged SET status = 'settled';
EXECUTE load;
TABLE booked ORDER BY id;

-- Every public function that can write has that cost. These only read.
SELECT COALESCE(array_agg(proname ORDER BY proname), '{}') AS too_cheap FROM pg_proc
 WHERE pronamespace = 'public'::regnamespace AND prokind = 'f' AND provolatile = 'v' AND procost < 1000
   AND proname !~ '^(idempotency_|find_)'
   AND proname NOT IN ('attempt_may_have_acted', 'current_request', 'explain_request', 'needs_reconciliation',
                       'verify_idempotency', 'is_settled');

-- The cost does not change the plan of a single call or of a batch, nor make the server compile it or plan it each time.
CREATE FUNCTION t.plan(statement text, OUT nodes text, OUT is_compiled bool) LANGUAGE plpgsql SET jit = on AS $$
DECLARE
    plan jsonb;
BEGIN
    EXECUTE 'EXPLAIN (FORMAT JSON) ' || statement INTO plan;
    nodes := jsonb_path_query_array(plan, 'strict $.**."Node Type"');
    is_compiled := (plan #>> '{0, Plan, Total Cost}')::float8 > current_setting('jit_above_cost')::float8;
END $$;
SELECT p.* FROM unnest(ARRAY[
    $$SELECT debit_once(1, 'k', 1)$$, $$SELECT * FROM begin_attempt('s', 'a:v1', 'k', '1')$$,
    $$SELECT * FROM accept_messages('s', '{a,b}') WHERE verdict = 'accepted'$$]) AS statement, t.plan(statement) AS p;
PREPARE single (text) AS SELECT accept_message('plans', $1);
PREPARE batch (text[]) AS SELECT count(*) FROM accept_messages('plans', $1);
DO $$BEGIN FOR n IN 1..10 LOOP EXECUTE format('EXECUTE single(%L)', n); EXECUTE format('EXECUTE batch(%L)', ARRAY[n]); END LOOP; END$$;
SELECT name, generic_plans, custom_plans FROM pg_prepared_statements WHERE name IN ('single', 'batch') ORDER BY 1;

-- An empty batch returns no rows and writes nothing. NULL, which array_agg() returns for no rows, is an error.
BEGIN READ ONLY;
SELECT * FROM accept_messages('idle', ARRAY(SELECT id FROM staged WHERE false));
SELECT * FROM accept_messages('idle', '{}', '{}');
SELECT * FROM accept_positions('idle', 'file', ARRAY(SELECT amount FROM staged WHERE false));
COMMIT;
SELECT a.code, a.message, a.hint FROM unnest(ARRAY[
    $$accept_messages('idle', (SELECT array_agg(id) FROM staged WHERE false))$$, $$accept_positions('idle', 'file', NULL)$$
    ]) AS call, t.attempt('SELECT count(*) FROM ' || call) AS a;

-- When one row fails, the error's context names the key that the caller passed.
INSERT INTO account VALUES (1, 100);
SELECT count(*) FROM staged, consume_once('s', md5(id)::uuid, 1, 1), alone.accept_message('s', id, '1'),
                     run_sql_once('s', 'run:v1', id, '1', 'SELECT 1'), begin_attempt('s', 'call:v1', id, '1');
SELECT state FROM abandon_request('s', 'late:v1', 'e2');
SELECT a.code, a.message, substring(a.context FROM 'idempotency scope [^\n]* key (?:"[^"]*"|null)') AS context
  FROM unnest(ARRAY[
    $$debit_once(1, id, amount)$$,
    $$debit_once(1, 'same', CASE id WHEN 'e1' THEN 1 ELSE 2 END)$$,
    $$debit_once(1, NULLIF(id, 'e2'), 1)$$,
    $$consume_once('s', md5(id)::uuid, 1, CASE id WHEN 'e1' THEN 1 ELSE 2 END)$$,
    $$alone.accept_message('s', id, CASE id WHEN 'e1' THEN '1' ELSE '2' END::jsonb)$$,
    $$run_sql_once('s', 'run:v1', id, CASE id WHEN 'e1' THEN '1' ELSE '2' END::jsonb, 'SELECT 1')$$,
    $$run_sql_once('s', 'late:v1', id, '1', 'SELECT 1')$$,
    $$begin_attempt('s', 'call:v1', id, CASE id WHEN 'e1' THEN '1' ELSE '2' END::jsonb)$$,
    $$complete_attempt('s', 'call:v1', id, md5(id)::uuid, '1')$$
    ]) AS call, t.attempt(format('SELECT count(%s) FROM staged', call)) AS a;
-- The key is escaped, so it forges no line of a log, and is shortened to 100 characters.
SELECT a.code, replace(substring(a.context FROM ', key ("(?:[^"\\]|\\.)*"(?:\.\.\.)?)'), repeat('\u00e9', 100), '(100 characters)') AS key
  FROM unnest(ARRAY[E'a"b\\\n\r\x01; SELECT 1/0 %s', U&'\20AC\+01F600', repeat('é', 100), repeat('é', 101)]) AS key,
       t.attempt(format('SELECT debit_once(1, %L, 1000)', key)) AS a;
-- The client's encoding lacks a character of this key, but the error keeps its SQLSTATE.
SET client_encoding = 'LATIN1';
SELECT debit_once(1, U&'\20AC', 1000);
\echo :LAST_ERROR_SQLSTATE
