-- Paths are found by binary search. Trying each path on each member would take minutes here.
\i tests/regress/helpers/start.psql
SELECT configure_operation('a:v1', jsonb_build_object('ignored_paths', ARRAY(SELECT '/m' || n FROM generate_series(1, 100000, 2) AS n)
                                                    || '{/l/*/t,/l/1/u,/l/01,/l/1/u/v,/*}'));
CREATE FUNCTION t.request(odd int, even int, list jsonb) RETURNS jsonb LANGUAGE sql
RETURN (SELECT jsonb_object_agg('m' || n, CASE n % 2 WHEN 1 THEN odd ELSE even END) FROM generate_series(1, 100000) AS n)
       || jsonb_build_object('l', list, '*', odd);
SELECT replayed FROM run_sql_once('s', 'a:v1', 'k', t.request(1, 1, '[{"t": 1, "u": 1}, {"t": 1, "u": 1}]'), 'SELECT 1');
SELECT replayed FROM run_sql_once('s', 'a:v1', 'k', t.request(2, 1, '[{"t": 2, "u": 1}, {"t": 2, "u": 2}]'), 'SELECT 1');
SELECT detail FROM t.attempt($$
    SELECT run_sql_once('s', 'a:v1', 'k', t.request(2, 1, '[{"u": 2}, {"w": 1}]'), 'SELECT 1')$$);

DROP EXTENSION idempotency CASCADE;
