-- accept_position() accepts a log position only if it is greater than the last one accepted.
\i tests/regress/helpers/start.psql
\i tests/regress/helpers/alone.psql
\pset null '(null)'

SELECT find_position('billing', 'orders/3');
SELECT accept_position('billing', 'orders/3', 0);
SELECT accept_position('billing', 'orders/3', 0);
SELECT n, (t.attempt(format($$SELECT accept_position('billing', 'orders/3', %s)$$, n))).result AS is_new
  FROM unnest('{1,2,2,1,5,4,9223372036854775807,7}'::bigint[]) WITH ORDINALITY AS v (n, o) ORDER BY o;
SELECT find_position('billing', 'orders/3');
-- "position" is a SQL keyword, so it must be quoted as an argument name.
SELECT accept_position(subscriber => 'billing', stream => 'orders/4', "position" => 7, wait_timeout => '1 s');
-- Each subscriber and stream has its own position. Their names are compared byte for byte.
SELECT alone.accept_position('audit', 'orders/3', 1), alone.accept_position('billing', 'Orders/3', 1), alone.accept_position('billing', 'orders/3 ', 1);
SELECT subscriber, stream, "position", accepted_at <= clock_timestamp() AS accepted_before_now FROM accepted_position ORDER BY 1, 2;

-- A rollback, also to a savepoint, restores the previous position.
BEGIN;
SELECT accept_position('billing', 'orders/4', 8);
SAVEPOINT a;
SELECT alone.accept_position('billing', 'orders/4', 9), alone.accept_position('billing', 'orders/5', 1);
ROLLBACK TO a;
SELECT alone.accept_position('billing', 'orders/4', 9), alone.accept_position('billing', 'orders/5', 1), find_position('billing', 'orders/4');
ROLLBACK;
SELECT find_position('billing', 'orders/4'), find_position('billing', 'orders/5');

-- A redelivery writes nothing, and works in a read-only transaction. A first delivery fails there.
CREATE TABLE before AS SELECT ctid AS place, xmin::text AS creator, xmax::text AS locker FROM accepted_position;
BEGIN READ ONLY;
SELECT accept_position('billing', 'orders/4', 7), find_position('billing', 'orders/4');
SELECT pg_current_xact_id_if_assigned();
SELECT a.code FROM t.attempt($$SELECT accept_position('billing', 'orders/4', 8)$$) AS a;
COMMIT;
BEGIN ISOLATION LEVEL SERIALIZABLE;
SELECT accept_position('billing', 'orders/4', 6);
SELECT pg_current_xact_id_if_assigned();
COMMIT;
SELECT count(*) FROM (SELECT ctid, xmin::text, xmax::text FROM accepted_position EXCEPT TABLE before) AS changed;
BEGIN ISOLATION LEVEL SERIALIZABLE;
SELECT accept_position('billing', 'orders/4', 8);
SELECT accept_position('billing', 'orders/4', 8);
ROLLBACK;

-- As the condition of an INSERT, it skips the positions that an earlier poll has applied.
CREATE TABLE parcel (n int PRIMARY KEY);
PREPARE poll (bigint[], int[]) AS
    INSERT INTO parcel SELECT p.n FROM unnest($1, $2) WITH ORDINALITY AS p ("position", n, o)
     WHERE alone.accept_position('warehouse', 'parcels/0', p."position") ORDER BY p.o;
EXECUTE poll('{1,2,3}', '{10,20,30}');
EXECUTE poll('{2,3,4}', '{20,30,40}');
TABLE parcel;

-- Invalid arguments raise 22023, and store nothing.
SELECT n, a.result, a.code, a.reason, a.message FROM (VALUES
    (1, $$SELECT accept_position(NULL, 'x', 1)$$),
    (2, $$SELECT accept_position('', 'x', 1)$$),
    (3, $$SELECT accept_position(' ', 'x', 1)$$),
    (4, $$SELECT accept_position(repeat('s', 256), 'x', 1)$$),
    (5, $$SELECT accept_position('s', NULL, 1)$$),
    (6, $$SELECT accept_position('s', '', 1)$$),
    (7, $$SELECT accept_position('s', repeat('x', 256), 1)$$),
    (8, $$SELECT accept_position('s', 'x', NULL)$$),
    (9, $$SELECT accept_position('s', 'x', -1)$$),
    (10, $$SELECT accept_position('s', 'x', 1, '-1 s')$$),
    (11, $$SELECT find_position(NULL, 'x')$$),
    (12, $$SELECT find_position('s', NULL)$$)) AS v (n, statement), t.attempt(statement) AS a ORDER BY n;
SELECT count(*) FROM accepted_position WHERE subscriber = 's';

-- A grant's scopes are the subscribers that the role may use.
CREATE ROLE idempotency_test_reader;
GRANT USAGE ON SCHEMA t TO idempotency_test_reader;
SELECT grant_idempotency('idempotency_test_reader', 'use', '{billing}');
SET ROLE idempotency_test_reader;
SELECT accept_position('billing', 'orders/4', 8), find_position('billing', 'orders/4');
SELECT a.code, a.reason FROM t.attempt($$SELECT accept_position('audit', 'orders/4', 8)$$) AS a;
SELECT a.code, a.reason FROM t.attempt($$SELECT find_position('audit', 'orders/3')$$) AS a;
SELECT a.code, a.message FROM t.attempt($$SELECT count(*) FROM accepted_position$$) AS a;
RESET ROLE;
DROP OWNED BY idempotency_test_reader;
DROP ROLE idempotency_test_reader;
-- A trigger that is added to accepted_position fires, and its error fails the call.
CREATE FUNCTION t.keep_back() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE EXCEPTION 'not beyond 100'; END $$;
CREATE TRIGGER keep_back BEFORE INSERT OR UPDATE ON accepted_position FOR EACH ROW WHEN (NEW."position" > 100) EXECUTE FUNCTION t.keep_back();
SELECT a.code, a.message FROM t.attempt($$SELECT accept_position('billing', 'orders/4', 101)$$) AS a;
SELECT accept_position('billing', 'orders/4', 100);
