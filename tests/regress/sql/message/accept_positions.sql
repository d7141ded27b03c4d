-- accept_positions() handles a batch with one update. Its verdicts match those of single calls in the same order.
\i tests/regress/helpers/start.psql
\pset null '(null)'

SELECT * FROM accept_positions('billing', 'orders/3', '{3,5,3,5,7,8}');
SELECT find_position('billing', 'orders/3'), accept_position('billing', 'orders/3', 8), accept_position('billing', 'orders/3', 9);
SELECT ordinality, "position", verdict FROM accept_positions(subscriber => 'billing', stream => 'orders/3', positions => '[4:6]={9,10,9223372036854775807}', wait_timeout => '1 s');
-- A new position after a higher one would be lost, so the batch fails. A redelivery within the batch does not.
BEGIN;
SELECT batch, stored FROM (VALUES (2, '4,4,3'), (2, '1,3,4,2,5'), (2, '5,1,NULL,-1,5,6'), (9, '3,1,2')) AS v (stored, batch),
                          accept_positions('s', batch, ARRAY[stored]);
SELECT batch, a.result, a.code, a.message
  FROM unnest(ARRAY['1,3,4,2', '1,0', '4,4,3', '1,5,3,2', '1,2,3,2,3,4', '1,3,4,2,5', '5,1,NULL,-1,5,6', '3,1,2']) AS batch,
       t.attempt(format($$SELECT array_agg("position") FROM accept_positions('s', %1$L, '{%1$s}')
                           WHERE verdict = 'accepted'$$, batch)) AS a;
ROLLBACK;
-- A null or negative position fails, without affecting the others.
SELECT * FROM accept_positions('billing', 'orders/4', '{0,NULL,-1,1}');
SELECT subscriber, stream, "position" FROM accepted_position ORDER BY 1, 2;

-- One INSERT ... SELECT can accept a poll's positions and apply the new ones.
CREATE TABLE parcel (n int PRIMARY KEY);
PREPARE poll (bigint[], int[]) AS
    INSERT INTO parcel SELECT ($2)[a.ordinality] FROM accept_positions('warehouse', 'parcels/0', $1) AS a WHERE a.verdict = 'accepted' ORDER BY a.ordinality;
EXECUTE poll('{1,2,3}', '{10,20,30}');
EXECUTE poll('{2,3,4}', '{20,30,40}');
TABLE parcel;

-- A redelivered batch writes nothing, and works in a read-only transaction.
BEGIN READ ONLY;
SELECT verdict, count(*) FROM accept_positions('billing', 'orders/4', '{1,0,NULL}') GROUP BY 1 ORDER BY 1;
SELECT pg_current_xact_id_if_assigned();
SELECT a.code FROM t.attempt($$SELECT accept_positions('billing', 'orders/4', '{1,2}')$$) AS a;
COMMIT;

-- One transaction accepts 100,000 positions in batches of 1,000. A later batch that overlaps them is half duplicates.
BEGIN;
SELECT a.verdict, count(*), min(a."position"), max(a."position")
  FROM generate_series(0, 99) AS n,
       LATERAL (SELECT array_agg(n * 1000 + i ORDER BY i) AS positions FROM generate_series(1, 1000) AS i) AS p,
       accept_positions('import', 'log', p.positions) AS a GROUP BY 1;
COMMIT;
SELECT find_position('import', 'log');
SELECT verdict, count(*) FROM accept_positions('import', 'log', (SELECT array_agg(n ORDER BY n) FROM generate_series(95001, 105000) AS n)) GROUP BY 1 ORDER BY 1;

-- Random batches, of two sorted runs of the same positions, receive the same verdicts as the equivalent single calls.
SELECT setseed(0.19);
CREATE TABLE drawn AS
    SELECT batch, row_number() OVER (PARTITION BY batch ORDER BY run, "position") AS n, "position"
      FROM (SELECT batch, floor(random() * 20 - 10)::bigint + batch AS "position"
              FROM generate_series(1, 50) AS batch, generate_series(1, 6)) AS p, generate_series(1, 2) AS run;
CREATE TABLE decided (way text, batch int, n bigint, verdict text);
DO $$
DECLARE
    one record;
BEGIN
    FOR one IN SELECT batch, array_agg("position" ORDER BY n) AS positions FROM drawn GROUP BY 1 ORDER BY 1 LOOP
        INSERT INTO decided SELECT 'batch', one.batch, ordinality, verdict FROM accept_positions('drawn', 'batch', one.positions);
    END LOOP;
    FOR one IN SELECT * FROM drawn ORDER BY batch, n LOOP
        INSERT INTO decided SELECT 'single', one.batch, one.n,
            CASE WHEN one."position" < 0 THEN 'failed' WHEN accept_position('drawn', 'single', one."position") THEN 'accepted' ELSE 'duplicate' END;
    END LOOP;
END $$;
SELECT count(*) FILTER (WHERE way = 'batch') AS decided, count(DISTINCT (batch, n, verdict)) AS different, count(DISTINCT verdict) AS verdicts FROM decided;

-- Invalid arguments raise 22023, and store nothing.
SELECT n, a.result, a.code, a.reason, a.message FROM (VALUES
    (1, $$SELECT accept_positions(NULL, 'x', '{1}')$$),
    (2, $$SELECT accept_positions(' ', 'x', '{1}')$$),
    (3, $$SELECT accept_positions('s', '', '{1}')$$),
    (4, $$SELECT accept_positions('s', 'x', NULL)$$),
    (5, $$SELECT accept_positions('s', 'x', '{}')$$),
    (6, $$SELECT accept_positions('s', 'x', '{{1,2},{3,4}}')$$),
    (7, $$SELECT accept_positions('s', 'x', array_fill(1::bigint, '{10001}'))$$),
    (8, $$SELECT accept_positions('s', 'x', '{1}', '-1 s')$$)) AS v (n, statement), t.attempt(statement) AS a ORDER BY n;
SELECT count(*) FROM accepted_position WHERE subscriber = 's';
