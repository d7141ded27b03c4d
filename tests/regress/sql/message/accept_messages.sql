-- accept_messages() returns one verdict for each message, in the order of the input.
\i tests/regress/helpers/start.psql
\pset null '(null)'

SELECT * FROM accept_messages('billing', '{c,a,b}');
SELECT * FROM accept_messages('billing', '{a,d,b,d,e,a}');
SELECT * FROM accept_messages('billing', '{only}', NULL, '1 s');
SELECT message_id, message, comparison FROM accepted_message ORDER BY message_id;
-- Each message is compared with the one accepted under its ID, in this batch or earlier.
SELECT * FROM accept_messages('audit', '{m1,m2,m3,m1,m1,m2,m3,m3}',
    ARRAY['{"n": 1}', NULL, 'null', '{"n":1.0}', '{"n": 2}', NULL, NULL, 'null']::jsonb[]);
SELECT * FROM accept_messages('audit', '{m1,m2,m1,m4,m3}', ARRAY['{"n": 2}', '1', '{"n": 1}', '4', 'null']::jsonb[]);
SELECT * FROM accept_messages('audit', '{m2,m1}');
SELECT message_id, message, comparison FROM accepted_message WHERE subscriber = 'audit' ORDER BY message_id;
-- accept_message() and accept_messages() share their records.
SELECT accept_message('audit', 'm4', '4'), accept_message('audit', 'm5', '5');
SELECT verdict FROM accept_messages('audit', '{m5,m4,m6}', '{5,4,6}');
SELECT accept_message('audit', 'm6', '6');
-- IDs can be any text, and are compared byte for byte. The arrays' lower bounds do not matter.
SELECT ordinality, message_id, verdict FROM accept_messages('spellings', ARRAY['b', 'B', ' b', 'ä', E'a\u0308', '"', ',', 'NULL', repeat('é', 127), 'b']);
SELECT * FROM accept_messages('bounds', '[5:6]={x,y}', '[0:1]={1,2}');
-- An abandoned or purged ID gets its own verdict, and does not affect the rest of the batch.
SELECT state FROM abandon_request('billing', 'accept:v1', 'burnt');
INSERT INTO accepted_message (subscriber, message_id, message, comparison) VALUES ('billing', 'purged', 'null', 'null');
SELECT * FROM accept_messages('billing', '{purged,f,burnt,burnt}');

-- One INSERT ... SELECT can accept a batch and apply its new messages.
CREATE TABLE parcel (order_id text PRIMARY KEY, weight int);
CREATE PROCEDURE t.take(ids text[], messages jsonb[]) LANGUAGE sql AS $$
    INSERT INTO parcel
    SELECT messages[a.ordinality] ->> 'order', (messages[a.ordinality] ->> 'grams')::int
      FROM accept_messages('warehouse', ids, messages) AS a
     WHERE a.verdict = 'accepted'
     ORDER BY a.ordinality;
$$;
CALL t.take('{m1,m2,m1}', ARRAY['{"order": "o1", "grams": 1}', '{"order": "o2", "grams": 2}', '{"order": "o1", "grams": 1}']::jsonb[]);
CALL t.take('{m3,m2}', ARRAY['{"order": "o3", "grams": 3}', '{"order": "o2", "grams": 2}']::jsonb[]);
TABLE parcel;
-- If that INSERT fails, the batch's records are rolled back too.
SELECT a.code FROM t.attempt($$CALL t.take('{m4,m5}', ARRAY['{"order": "o4"}', '{"order": "o1"}']::jsonb[])$$) AS a;
SELECT verdict FROM accept_messages('warehouse', '{m4}');

-- A redelivered batch writes nothing, and works in a read-only transaction.
CREATE TABLE before AS SELECT ctid AS place, xmin::text AS creator, xmax::text AS locker FROM accepted_message;
BEGIN READ ONLY;
SELECT DISTINCT verdict FROM accept_messages('billing', '{a,b,c,d,e,a}') ORDER BY 1;
SELECT verdict FROM accept_messages('audit', '{m1,m2}', '{7,NULL}');
SELECT pg_current_xact_id_if_assigned();
SELECT a.code FROM t.attempt($$SELECT verdict FROM accept_messages('billing', '{a,new}')$$) AS a;
COMMIT;
BEGIN ISOLATION LEVEL SERIALIZABLE;
SELECT DISTINCT verdict FROM accept_messages('billing', '{a,b,c,d,e,a}') ORDER BY 1;
SELECT pg_current_xact_id_if_assigned();
SELECT verdict FROM accept_messages('billing', '{a,serializable}');
ROLLBACK;
SELECT count(*) FROM (SELECT ctid, xmin::text, xmax::text FROM accepted_message EXCEPT TABLE before) AS changed;
-- After a rollback to a savepoint, the messages accepted in it are new again.
BEGIN;
SAVEPOINT a;
SELECT verdict FROM accept_messages('billing', '{undone,a}');
ROLLBACK TO a;
SELECT verdict FROM accept_messages('billing', '{a,undone}');
COMMIT;

-- Invalid arguments fail the whole call. Problems with individual messages are tested in unusable_messages.
SELECT n, a.result, a.code, a.reason, a.message FROM (VALUES
    (1, $$SELECT accept_messages(NULL, '{a}')$$),
    (2, $$SELECT accept_messages('', '{a}')$$),
    (3, $$SELECT accept_messages(' ', '{a}')$$),
    (4, $$SELECT accept_messages('s', NULL)$$),
    (5, $$SELECT accept_messages('s', '{}')$$),
    (6, $$SELECT accept_messages('s', '{{a,b},{c,d}}')$$),
    (7, $$SELECT accept_messages('s', '{a,b}', '{1}')$$),
    (8, $$SELECT accept_messages('s', '{a,b}', '{}')$$),
    (9, $$SELECT accept_messages('s', '{a,b}', '{{1,2}}')$$),
    (10, $$SELECT accept_messages('s', (SELECT array_agg(n::text) FROM generate_series(1, 10001) AS n))$$),
    (11, $$SELECT accept_messages('s', '{a}', NULL, '-1 s')$$)) AS v (n, statement),
    t.attempt(statement) AS a ORDER BY n;
SELECT count(*) FROM accepted_message WHERE subscriber = 's';

-- In a batch of 10,000 messages, 2,000 were accepted earlier and 1,000 repeat within the batch.
SELECT count(*) FILTER (WHERE verdict = 'accepted') AS accepted
  FROM accept_messages('many', (SELECT array_agg('id ' || n ORDER BY n) FROM generate_series(1, 2000) AS n));
SELECT verdict, count(*), min(ordinality), max(ordinality)
  FROM accept_messages('many', (SELECT array_agg('id ' || CASE WHEN n > 9000 THEN n - 9000 + 5000 ELSE n END ORDER BY n) FROM generate_series(1, 10000) AS n))
 GROUP BY 1 ORDER BY 1;
SELECT verdict, count(*), bool_and(message_id = 'id ' || (10001 - ordinality)) AS in_order
  FROM accept_messages('many', (SELECT array_agg('id ' || n ORDER BY n DESC) FROM generate_series(1, 10000) AS n))
 GROUP BY 1 ORDER BY 1;
SELECT count(*) FROM accepted_message WHERE subscriber = 'many';
-- Large messages, which are stored out of line, are recognized as duplicates.
SELECT verdict, count(*) FROM accept_messages('large', (SELECT array_agg(n::text) FROM generate_series(1, 20) AS n),
    (SELECT array_agg(to_jsonb((SELECT string_agg(md5((n * i)::text), '') FROM generate_series(1, 500) AS i))) FROM generate_series(1, 20) AS n)) GROUP BY 1;
SELECT verdict, count(*) FROM accept_messages('large', (SELECT array_agg(n::text) FROM generate_series(1, 20) AS n),
    (SELECT array_agg(to_jsonb((SELECT string_agg(md5((n * i)::text), '') FROM generate_series(1, 500) AS i))) FROM generate_series(1, 20) AS n)) GROUP BY 1;

-- A grant's scopes restrict the subscriber. An added trigger fires once for each accepted message.
CREATE ROLE idempotency_test_consumer;
GRANT USAGE ON SCHEMA t TO idempotency_test_consumer;
SELECT grant_idempotency('idempotency_test_consumer', 'use', '{billing}');
SET ROLE idempotency_test_consumer;
SELECT verdict FROM accept_messages('billing', '{granted,a}');
SELECT a.code, a.reason FROM t.attempt($$SELECT accept_messages('audit', '{granted}')$$) AS a;
RESET ROLE;
DROP OWNED BY idempotency_test_consumer;
DROP ROLE idempotency_test_consumer;
CREATE TABLE seen (n bigint GENERATED ALWAYS AS IDENTITY, message_id text);
CREATE FUNCTION t.see() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN INSERT INTO seen (message_id) VALUES (NEW.message_id); RETURN NEW; END $$;
CREATE TRIGGER see AFTER INSERT ON accepted_message FOR EACH ROW EXECUTE FUNCTION t.see();
SELECT verdict FROM accept_messages('billing', '{z,y,a,x}', NULL, '1 s');
SELECT message_id FROM seen ORDER BY n;
DROP TRIGGER see ON accepted_message;
