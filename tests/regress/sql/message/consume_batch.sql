-- consume_batch() runs an effect for each new message in order, or once for all of them. A message that fails leaves
-- neither an effect nor a record, and does not affect the others.
\i tests/regress/helpers/start.psql
\pset null '(null)'

CREATE TABLE parcel (n int GENERATED ALWAYS AS IDENTITY, order_id text, grams int CHECK (grams > 0));
CREATE FUNCTION take(message jsonb) RETURNS jsonb LANGUAGE plpgsql AS $$
DECLARE
    taken parcel;
BEGIN
    INSERT INTO parcel (order_id, grams) VALUES (message ->> 'order', (message ->> 'grams')::int) RETURNING * INTO taken;
    RETURN jsonb_build_object('order', taken.order_id, 'grams', taken.grams);
END $$;
CREATE FUNCTION take(message_ids text[], messages jsonb[]) RETURNS void LANGUAGE sql AS $$
    INSERT INTO parcel (order_id, grams)
    SELECT id || ':' || (message ->> 'order'), (message ->> 'grams')::int
      FROM unnest(message_ids, messages) WITH ORDINALITY AS m (id, message, n) ORDER BY n
$$;
CREATE FUNCTION t.parcels() RETURNS text LANGUAGE sql AS $$ SELECT string_agg(order_id || '=' || grams, ' ' ORDER BY n) FROM parcel $$;

SELECT * FROM consume_batch('w', '{m3,m1,m2}', ARRAY['{"order": "c", "grams": 3}', '{"order": "a", "grams": 1}', '{"order": "b", "grams": 2}']::jsonb[], 'take(jsonb)');
SELECT t.parcels();
-- A second batch has a redelivery, a new message that occurs twice, and a mismatch. Only the new one is applied.
SELECT * FROM consume_batch('w', '{m1,m4,m2,m4,m3}', ARRAY['{"order": "a", "grams": 1}', '{"order": "d", "grams": 4}', '{"order": "b", "grams": 7}',
    '{"order": "d", "grams": 4}', '{"order": "c", "grams": 3}']::jsonb[], 'take(jsonb)');
SELECT t.parcels();
-- Messages that violate a constraint or have an invalid value fail. The others are applied in order.
SELECT * FROM consume_batch('w', '{x1,x2,x3,x4,x5,x2,m1}', ARRAY['{"order": "e", "grams": 5}', '{"order": "bad", "grams": 0}', '{"order": "f", "grams": 6}',
    '{"grams": "much"}', '{"order": "g", "grams": 7}', '{"order": "bad", "grams": 0}', '{"order": "a", "grams": 1}']::jsonb[], 'take(jsonb)');
SELECT t.parcels();
SELECT count(*) FROM find_request('w', 'accept:v1', 'x2');
-- If a message fails, a different message with its ID in the same batch fails too, but is new in a later batch.
SELECT ordinality, message_id, verdict, sqlstate FROM consume_batch('w', '{x6,x6}', ARRAY['{"order": "bad", "grams": 0}', '{"order": "j", "grams": 10}']::jsonb[], 'take(jsonb)');
SELECT verdict FROM consume_batch('w', '{x6}', ARRAY['{"order": "j", "grams": 10}']::jsonb[], 'take(jsonb)');
-- A deferred constraint would fail the whole batch at commit. If the effect checks it immediately, only
-- its own message fails.
CREATE TABLE parcel_of_order (order_id text PRIMARY KEY DEFERRABLE INITIALLY DEFERRED);
CREATE FUNCTION put(message jsonb) RETURNS jsonb LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO parcel_of_order VALUES (message->>'order');
    SET CONSTRAINTS ALL IMMEDIATE;
    SET CONSTRAINTS ALL DEFERRED;
    RETURN NULL;
END $$;
SELECT ordinality, verdict, sqlstate FROM consume_batch('w', '{z1,z2,z3}', ARRAY['{"order": "a"}', '{"order": "a"}', '{"order": "b"}']::jsonb[], 'put(jsonb)');
-- With on_error => 'stop', new messages after a failure are not reached, and are applied by a later batch.
SELECT ordinality, message_id, verdict, sqlstate FROM consume_batch('w', '{y1,y2,y3,y3,m1}', ARRAY['{"order": "h", "grams": 8}', '{"order": "bad", "grams": 0}',
    '{"order": "i", "grams": 9}', '{"order": "i", "grams": 9}', '{"order": "a", "grams": 1}']::jsonb[], 'take(jsonb)', on_error => 'stop');
SELECT ordinality, message_id, verdict, sqlstate FROM consume_batch('w', '{y1,y2,y3}', ARRAY['{"order": "h", "grams": 8}', '{"order": "mended", "grams": 1}',
    '{"order": "i", "grams": 9}']::jsonb[], 'take(jsonb)', on_error => 'stop');
SELECT t.parcels();
-- Abandoned and purged IDs get their own verdicts, and the effect does not run for them.
SELECT state FROM abandon_request('w', 'accept:v1', 'burnt');
INSERT INTO accepted_message (subscriber, message_id, message, comparison) VALUES ('w', 'purged', 'null', 'null');
SELECT verdict FROM consume_batch('w', '{burnt,purged}', '{1,1}', 'take(jsonb)');

-- A message that is nested too deeply fails individually. With 'stop', it ends the batch like any other failure.
SELECT repeat('[', 5001) || repeat(']', 5001) AS deep \gset
SELECT ordinality, message_id, verdict, sqlstate, message FROM consume_batch('w', '{d1,d2,d3,m1,d2}', ARRAY['{"order": "l", "grams": 1}', :'deep', '{"order": "m", "grams": 1}', :'deep', '1']::jsonb[], 'take(jsonb)');
SELECT ordinality, message_id, verdict, sqlstate FROM consume_batch('w', '{d4,d5,d6}', ARRAY['{"order": "n", "grams": 1}', :'deep', '{"order": "o", "grams": 1}']::jsonb[], 'take(jsonb)', 'stop');
SELECT ordinality, message_id, verdict FROM consume_batch('w', '{f1,f2,d8,d9}', ARRAY['{"order": "bad", "grams": 0}', '{"order": "q", "grams": 1}', :'deep', :'deep']::jsonb[], 'take(jsonb)', 'stop');
SELECT ordinality, message_id, verdict FROM consume_batch('w', '{d8,d9}', ARRAY[:'deep', :'deep']::jsonb[], 'take(jsonb)', 'stop');
SELECT ordinality, verdict FROM consume_batch('w', '{d5,d6}', ARRAY['{"order": "p", "grams": 1}', '{"order": "o", "grams": 1}']::jsonb[], 'take(jsonb)');

-- A set-based effect receives all new messages. If it fails, it is retried on each half, to isolate the
-- failing messages.
TRUNCATE parcel RESTART IDENTITY;
SELECT * FROM consume_batch('set', '{s2,s1,s2}', ARRAY['{"order": "b", "grams": 2}', '{"order": "a", "grams": 1}', '{"order": "b", "grams": 2}']::jsonb[], 'take(text[],jsonb[])');
SELECT ordinality, message_id, verdict, sqlstate FROM consume_batch('set', '{s1,s3,s4,s5,s6,s7}', ARRAY['{"order": "a", "grams": 1}', '{"order": "c", "grams": 3}',
    '{"order": "d", "grams": 0}', '{"order": "e", "grams": 5}', '{"order": "f", "grams": "much"}', '{"order": "g", "grams": 7}']::jsonb[], 'take(text[],jsonb[])');
SELECT ordinality, message_id, verdict, sqlstate FROM consume_batch('set', '{s4,s6,s8}', ARRAY['{"order": "d", "grams": 4}', '{"order": "f", "grams": 0}',
    '{"order": "h", "grams": 8}']::jsonb[], 'take(text[],jsonb[])', 'stop');
SELECT t.parcels();

-- Of 10,000 messages, 3,000 were delivered before. If none fails, all effects run in one subtransaction.
TRUNCATE parcel RESTART IDENTITY;
CREATE FUNCTION t.poll(first int, last int, OUT ids text[], OUT messages jsonb[]) LANGUAGE sql AS $$
    SELECT array_agg('big-' || n ORDER BY n), array_agg(jsonb_build_object('order', n, 'grams', n) ORDER BY n) FROM generate_series(first, last) AS n
$$;
SELECT count(*) FROM t.poll(1, 3000) AS p, accept_messages('big', p.ids, p.messages) AS a WHERE a.verdict = 'accepted';
BEGIN;
SELECT verdict, count(*), min(ordinality), max(ordinality) FROM t.poll(1, 10000) AS p, consume_batch('big', p.ids, p.messages, 'take(jsonb)') GROUP BY 1 ORDER BY 1;
-- The effects share one transaction ID. The records have two: one for the earlier 3,000 messages, and
-- one for this batch.
SELECT count(DISTINCT xmin::text) FROM parcel;
SELECT count(DISTINCT xmin::text) FROM accepted_message WHERE subscriber = 'big';
SELECT bool_and(order_id = (n + 3000)::text) AS in_order FROM parcel;
COMMIT;
-- With one bad message among 1,000, both kinds of effect apply 999 and report the failure at its position.
SELECT verdict, count(*), min(ordinality) AS first, min(sqlstate) AS sqlstate
  FROM t.poll(10001, 11000) AS p, consume_batch('big', p.ids, p.messages[:499] || '{"order": "bad", "grams": 0}'::jsonb || p.messages[501:], 'take(jsonb)') GROUP BY 1 ORDER BY 1;
SELECT verdict, count(*), min(ordinality) AS first, min(sqlstate) AS sqlstate
  FROM t.poll(11001, 12000) AS p, consume_batch('big', p.ids, p.messages[:499] || '{"order": "bad", "grams": 0}'::jsonb || p.messages[501:], 'take(text[],jsonb[])') GROUP BY 1 ORDER BY 1;
SELECT count(*), count(DISTINCT order_id) FROM parcel;

-- A redelivered batch writes nothing. It works in a read-only transaction, and even if the effect has been dropped.
BEGIN READ ONLY;
SELECT verdict FROM consume_batch('w', '{m1,m3}', ARRAY['{"order": "a", "grams": 1}', '{"order": "x"}']::jsonb[], 'take(jsonb)');
SELECT pg_current_xact_id_if_assigned();
SELECT a.code FROM t.attempt($$SELECT consume_batch('w', '{m1,new}', NULL, 'take(jsonb)')$$) AS a;
COMMIT;
PREPARE gone AS SELECT verdict FROM consume_batch('w', ARRAY[$1], ARRAY['{"order": "a", "grams": 1}']::jsonb[], 'take(jsonb)');
EXECUTE gone('m1');
ALTER FUNCTION take(jsonb) RENAME TO took;
DROP FUNCTION took(jsonb);
EXECUTE gone('m1');
EXECUTE gone('new');
SELECT count(*) FROM find_request('w', 'accept:v1', 'new');

-- In an effect, current_request() returns its message. An effect can return NULL, but cannot commit.
CREATE TABLE seen (request text, rights text);
CREATE FUNCTION look(message jsonb) RETURNS jsonb LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO seen SELECT concat_ws(' ', scope, operation, request_key, attempt), current_user FROM current_request();
    CASE message ->> 'do'
        WHEN 'accept itself' THEN PERFORM accept_message('look', message ->> 'id');
        WHEN 'commit' THEN COMMIT;
        WHEN 'wait' THEN RAISE lock_not_available;
        WHEN 'be cancelled' THEN RAISE query_canceled;
        WHEN 'serialize' THEN RAISE serialization_failure;
        WHEN 'answer nothing' THEN RETURN NULL;
        WHEN 'reserve' THEN PERFORM FROM reserve_request('s', 'op:v1', 'k', '1');
        ELSE NULL;
    END CASE;
    RETURN coalesce(message, '"SQL''s NULL"');
END $$;
SELECT * FROM consume_batch('look', '{l1,l2,l3,l4,l5}', ARRAY['{"do": "accept itself", "id": "l1"}', '{"do": "commit"}', NULL, '{"do": "answer nothing"}',
    '{"do": "accept itself", "id": "l3"}']::jsonb[], 'look(jsonb)');
TABLE seen;
SELECT count(*) FROM current_request();
-- Errors that are not the message's fault, such as a lock timeout, serialization failure or cancellation, fail the
-- whole batch, and record nothing.
SELECT n, a.code, (SELECT count(*) FROM find_request('look', 'accept:v1', 'again')) AS marked
  FROM (VALUES (1, 'wait'), (2, 'serialize')) AS v (n, what),
       t.attempt(format($$SELECT consume_batch('look', '{again,and_again}', ARRAY['1', '{"do": "%s"}']::jsonb[], 'look(jsonb)')$$, what)) AS a ORDER BY n;
SELECT consume_batch('look', '{again,and_again}', ARRAY['1', '{"do": "be cancelled"}']::jsonb[], 'look(jsonb)');
SELECT count(*) FROM find_request('look', 'accept:v1', 'again');
-- If an effect leaves a reservation unfinished, the commit fails.
BEGIN;
SELECT verdict FROM consume_batch('look', '{open}', '{"{\"do\": \"reserve\"}"}', 'look(jsonb)');
COMMIT;
-- The effect runs with the caller's privileges.
CREATE ROLE idempotency_test_consumer;
GRANT USAGE ON SCHEMA t TO idempotency_test_consumer;
GRANT INSERT ON seen TO idempotency_test_consumer;
SELECT grant_idempotency('idempotency_test_consumer', 'use', '{look}');
TRUNCATE seen;
SET ROLE idempotency_test_consumer;
SELECT verdict FROM consume_batch('look', '{r1}', '{1}', 'look(jsonb)');
SELECT verdict, sqlstate, message FROM consume_batch('look', '{r2}', '{1}', 'take(text[],jsonb[])');
SELECT a.code, a.reason FROM t.attempt($$SELECT consume_batch('w', '{m1}', '{1}', 'look(jsonb)')$$) AS a;
RESET ROLE;
REVOKE EXECUTE ON FUNCTION look FROM PUBLIC;
SET ROLE idempotency_test_consumer;
SELECT a.code, a.message FROM t.attempt($$SELECT consume_batch('look', '{r3}', '{1}', 'look(jsonb)')$$) AS a;
RESET ROLE;
TABLE seen;
DROP OWNED BY idempotency_test_consumer;
DROP ROLE idempotency_test_consumer;
-- If a trigger prevents deleting a failed message's record, the call fails, because the message could never be applied.
CREATE FUNCTION t.keep() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RETURN NULL; END $$;
CREATE TRIGGER keep BEFORE DELETE ON accepted_message FOR EACH ROW EXECUTE FUNCTION t.keep();
SELECT a.code, a.reason FROM t.attempt($$SELECT consume_batch('look', '{k1,k2}', ARRAY['1', '{"do": "commit"}']::jsonb[], 'look(jsonb)')$$) AS a;
SELECT count(*) FROM accepted_message WHERE message_id ~ '^k';
DROP TRIGGER keep ON accepted_message;

-- Invalid arguments raise 22023, and store nothing.
CREATE FUNCTION wrong(text) RETURNS jsonb LANGUAGE sql AS 'SELECT NULL::jsonb';
CREATE FUNCTION wrong(text[], jsonb[]) RETURNS jsonb LANGUAGE sql AS 'SELECT NULL::jsonb';
CREATE FUNCTION wrong(jsonb) RETURNS SETOF jsonb LANGUAGE sql AS 'SELECT NULL::jsonb';
CREATE PROCEDURE wrong(text[], jsonb[], int) LANGUAGE sql AS 'SELECT 1';
SELECT n, a.result, a.code, a.reason, a.message FROM (VALUES
    (1, $$SELECT consume_batch(NULL, '{a}', '{1}', 'look(jsonb)')$$),
    (2, $$SELECT consume_batch('', '{a}', '{1}', 'look(jsonb)')$$),
    (3, $$SELECT consume_batch('s', NULL, '{1}', 'look(jsonb)')$$),
    (4, $$SELECT consume_batch('s', '{}', '{}', 'look(jsonb)')$$),
    (5, $$SELECT consume_batch('s', '{a,b}', '{1}', 'look(jsonb)')$$),
    (6, $$SELECT consume_batch('s', '{{a,b},{c,d}}', '{1}', 'look(jsonb)')$$),
    (7, $$SELECT consume_batch('s', array_fill('a'::text, '{10001}'), NULL, 'look(jsonb)')$$),
    (8, $$SELECT consume_batch('s', '{a}', '{1}', NULL)$$),
    (9, $$SELECT consume_batch('s', '{a}', '{1}', 'wrong(text)')$$),
    (10, $$SELECT consume_batch('s', '{a}', '{1}', 'wrong(text[],jsonb[])')$$),
    (11, $$SELECT consume_batch('s', '{a}', '{1}', 'wrong(jsonb)')$$),
    (12, $$SELECT consume_batch('s', '{a}', '{1}', 'wrong(text[],jsonb[],int)')$$),
    (13, $$SELECT consume_batch('s', '{a}', '{1}', 'look(jsonb)', NULL)$$),
    (14, $$SELECT consume_batch('s', '{a}', '{1}', 'look(jsonb)', 'ignore')$$),
    (15, $$SELECT consume_batch('s', '{a}', '{1}', 'look(jsonb)', 'stop', '-1 s')$$)) AS v (n, statement), t.attempt(statement) AS a ORDER BY n;
SELECT count(*) FROM accepted_message WHERE subscriber = 's';
