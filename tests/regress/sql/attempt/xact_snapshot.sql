-- At isolation levels above READ COMMITTED, the attempt functions give their usual results if the attempt has not
-- changed since the transaction began.
\i tests/regress/helpers/start.psql
\i tests/regress/helpers/attempts.psql
\pset null ''
CREATE TABLE call (n int, statement text);
INSERT INTO call VALUES
    (1, $$SELECT * FROM begin_attempt('s', %L, %L, '{}', wait_timeout => NULL)$$),
    (2, $$SELECT * FROM begin_attempt('s', %L, %L, '{}', wait_timeout => '1 second')$$),
    (3, $$SELECT * FROM begin_attempt('s', %L, %L, '{}', token => 'aaaaaaaa-0000-4000-8000-000000000000')$$),
    (4, $$SELECT * FROM renew_attempt('s', %L, %L, 'aaaaaaaa-0000-4000-8000-000000000000')$$),
    (5, $$SELECT * FROM complete_attempt('s', %L, %L, 'aaaaaaaa-0000-4000-8000-000000000000', '1')$$),
    (6, $$SELECT * FROM abandon_request('s', %L, %L)$$);
SELECT k, count(b.state) FROM unnest('{live,run out,repeatable,unknown}'::text[]) AS k, call,
       begin_attempt('s', CASE k WHEN 'repeatable' THEN 'sync:v1' ELSE 'charge:v1' END, k || n, '{}', CASE k WHEN 'live' THEN interval '1 hour' ELSE :now END, :a) AS b
 GROUP BY k ORDER BY k;
SELECT count(*) FROM call, mark_attempt_unknown('s', 'charge:v1', 'unknown' || n, :a);

CREATE VIEW told AS SELECT k, n, t.short(format(statement, CASE k WHEN 'repeatable' THEN 'sync:v1' ELSE 'charge:v1' END, k || n)) AS told
    FROM call, unnest('{live,run out,repeatable,unknown}'::text[]) AS k;
BEGIN ISOLATION LEVEL REPEATABLE READ;
SELECT n, k, told FROM told ORDER BY n, k
\crosstabview n k told
ROLLBACK;
BEGIN ISOLATION LEVEL SERIALIZABLE;
SELECT n, k, told FROM told ORDER BY n, k
\crosstabview n k told
ROLLBACK;
SELECT n, k, told FROM told ORDER BY n, k
\crosstabview n k told

DROP EXTENSION idempotency CASCADE;
