-- An outcome is a composite value that can be used in any expression. Its type may have more or fewer trailing columns
-- than the library knows.
\i tests/regress/helpers/bare.psql
CREATE EXTENSION idempotency SCHEMA public;
\i tests/regress/helpers/effects.psql
INSERT INTO account VALUES (1, 1000);

-- The result has the type idempotency_outcome, so a field can be selected from it.
SELECT pg_typeof(debit_request(1, 'k', 100)), (debit_request(1, 'k', 100)).response;
SELECT pg_typeof(run_once('s', 'pay:v1', 'k', '{"amount": 5}', 'pay(jsonb)')),
       (run_once('s', 'pay:v1', 'k', '{"amount": 5}', 'pay(jsonb)')).replayed,
       (run_sql_once('s', 'sql:v1', 'k', '1', 'SELECT 7')).state;
-- It works in FROM, with column aliases, in lateral joins and in ROWS FROM.
SELECT state, response FROM run_once('s', 'pay:v1', 'k', '{"amount": 5}', 'pay(jsonb)');
SELECT o.state, o.response FROM run_once('s', 'pay:v1', 'k', '{"amount": 5}', 'pay(jsonb)') AS o (state, again);
SELECT n, o.state, o.replayed, o.response
  FROM generate_series(1, 3) AS n, run_once('s', 'pay:v1', 'n' || n % 2, '{"amount": 6}', 'pay(jsonb)') AS o ORDER BY n;
SELECT n, (o).replayed, (o).response
  FROM (SELECT n, debit_request(1, 'n' || n % 2, 7) AS o FROM generate_series(1, 3) AS n OFFSET 0) AS d ORDER BY n;
SELECT * FROM ROWS FROM (debit_request(1, 'k', 100), generate_series(1, 2)) WITH ORDINALITY
    AS o (state, replayed, response, status, a, b, c, d, created_at, completed_at, expires_at, n, place)
 WHERE created_at IS NULL;
-- It works in aggregates, CASE, COALESCE, arrays, comparisons and to_jsonb().
SELECT count(debit_request(1, 'a' || n, 1)), max((debit_request(1, 'a' || n, 1)).response ->> 'balance')
  FROM generate_series(1, 10) AS n;
SELECT bool_and((o).replayed) FROM (SELECT array_agg(debit_request(1, 'a' || n, 1)) AS os FROM generate_series(1, 10) AS n) AS a, unnest(os) AS o;
SELECT CASE WHEN n > 1 THEN (debit_request(1, 'c', 1)).replayed END AS only_where_it_is_asked_for FROM generate_series(1, 3) AS n;
SELECT (COALESCE(NULL, debit_request(1, 'c', 1))).state, (ARRAY[debit_request(1, 'c', 1)])[1].replayed;
SELECT debit_request(1, 'c', 1) = debit_request(1, 'c', 1) AS equal, (debit_request(1, 'c', 1), 2) IS NULL AS nothing;
SELECT to_jsonb(debit_request(1, 'c', 1)) - '{created_at,completed_at}'::text[] AS as_an_object;
-- It can be stored in a table, and used in a WHERE clause.
CREATE TABLE answer AS SELECT n, debit_request(1, 't' || n, 2) AS outcome FROM generate_series(1, 2) AS n;
SELECT n, (outcome).state, (outcome).response FROM answer ORDER BY n;
SELECT count(*) FROM generate_series(1, 2) AS n WHERE (debit_request(1, 't' || n, 2)).replayed;
-- In PL/pgSQL, it can be assigned, looped over and returned, many times in one transaction.
CREATE FUNCTION assigned() RETURNS idempotency_outcome LANGUAGE plpgsql AS $$
DECLARE
    o idempotency_outcome;
    r record;
BEGIN
    o := debit_request(1, 'c', 1);
    r := debit_request(1, 'c', 1);
    IF o IS DISTINCT FROM r THEN RAISE EXCEPTION 'not the same'; END IF;
    SELECT * INTO o FROM debit_request(1, 'c', 1);
    o.state := (debit_request(1, 'c', 1)).state || ' ' || (SELECT d.state FROM debit_request(1, 'c', 1) AS d);
    FOR r IN SELECT * FROM debit_request(1, 'c', 1) LOOP o.hint := r.response; END LOOP;
    FOR n IN 1 .. 100 LOOP o.response := (debit_request(1, 'loop ' || n, 1)).response; END LOOP;
    RETURN o;
END $$;
SELECT state, replayed, response, hint FROM assigned();
CREATE FUNCTION passed_on() RETURNS idempotency_outcome LANGUAGE sql AS $$ SELECT debit_request(1, 'c', 1) $$;
CREATE FUNCTION passed_on_as_rows() RETURNS SETOF idempotency_outcome LANGUAGE sql AS $$ SELECT * FROM debit_request(1, 'c', 1) $$;
SELECT a.state, b.state, (passed_on()).replayed FROM passed_on() AS a, passed_on_as_rows() AS b;
PREPARE it (text) AS SELECT (o).state, (o).replayed FROM debit_request(1, $1, 1) AS o;
EXECUTE it ('p');
EXECUTE it ('p');
-- The other functions return the same type. find_request() returns a set of zero or one.
BEGIN;
SELECT (reserve_request('s', 'pay:v1', 'r1', '1')).state, (complete_request('s', 'pay:v1', 'r1', '2')).response;
SELECT (reserve_request('s', 'pay:v1', 'r2', '1')).state, (complete_request('3')).response;
SELECT (reserve_request('s', 'pay:v1', 'r3', '1')).state, (refuse_request('s', 'pay:v1', 'r3', '4')).http_status;
COMMIT;
SELECT (abandon_request('s', 'pay:v1', 'burnt')).state;
SELECT count(*), min((f).state) FROM (SELECT find_request('s', 'pay:v1', k) AS f FROM unnest('{r1,none,r3,burnt}'::text[]) AS k) AS q;
SELECT (find_request('s', 'pay:v1', 'r1')).response;
SELECT pg_typeof(f) FROM find_request('s', 'pay:v1', 'r1') AS f;
DO $$
DECLARE o idempotency_outcome;
BEGIN
    SELECT * INTO o FROM find_request('s', 'pay:v1', 'r1');
    RAISE NOTICE '% %', o.state, o.response;
END $$;

-- A column that a later version appends to the type is NULL, even if it is added between two calls of one transaction.
DROP TABLE answer;
CREATE FUNCTION across() RETURNS text LANGUAGE plpgsql AS $$
DECLARE a text; b text;
BEGIN
    FOR n IN 1 .. 3 LOOP
        a := concat_ws(' ', a, (debit_request(1, 'c', 1)).replayed);
        IF n = 2 THEN
            ALTER TYPE idempotency_outcome ADD ATTRIBUTE added_later timestamptz;
        END IF;
    END LOOP;
    SELECT o.state INTO b FROM debit_request(1, 'c', 1) AS o;
    RETURN concat_ws(' ', a, b);
END $$;
SELECT across();
SELECT state, replayed, added_later FROM debit_request(1, 'c', 1);
SELECT to_jsonb(debit_request(1, 'c', 1)) - '{created_at,completed_at}'::text[] AS as_an_object;
SELECT state, response, added_later FROM find_request('s', 'pay:v1', 'r1');
SELECT (find_request('s', 'pay:v1', 'r1')).added_later;
EXECUTE it ('p');
SELECT (passed_on()).replayed, state, replayed, response ->> 'balance' AS balance FROM assigned();
-- Calls also work if the type has fewer columns, as in an earlier version.
ALTER TYPE idempotency_outcome DROP ATTRIBUTE added_later;
ALTER TYPE idempotency_outcome DROP ATTRIBUTE completed_at;
SELECT to_jsonb(debit_request(1, 'c', 1)) - 'created_at' AS as_an_object;
SELECT * FROM find_request('s', 'pay:v1', 'r2') WHERE created_at IS NULL;
SELECT state, response FROM find_request('s', 'pay:v1', 'r2');
EXECUTE it ('p');
-- If a column in the middle is dropped, the other columns keep their values.
ALTER TYPE idempotency_outcome DROP ATTRIBUTE replayed;
SELECT to_jsonb(debit_request(1, 'c', 1)) - 'created_at' AS as_an_object;
SELECT state, response, http_status FROM find_request('s', 'pay:v1', 'r2');
