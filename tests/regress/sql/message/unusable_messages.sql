-- A message with an unusable ID or content gets the verdict 'failed', without affecting the rest of its batch. A server
-- failure is not attributed to a message.
\i tests/regress/helpers/start.psql
\pset null '(null)'

SELECT repeat('x', 256) AS long \gset
SELECT repeat('[', 5001) || repeat(']', 5001) AS deep \gset
-- Abbreviates a long ID to its length.
CREATE FUNCTION t.short(id text) RETURNS text LANGUAGE sql RETURN CASE WHEN length(id) > 20 THEN length(id) || ' bytes' ELSE id END;

SELECT ordinality, t.short(message_id) AS message_id, verdict FROM accept_messages('w', ARRAY['a', NULL, '', 'b', :'long', NULL, 'a']);
SELECT ordinality, message_id, verdict FROM accept_messages('w', '{a,c,d,c}', ARRAY[NULL, :'deep', '1', '2']::jsonb[]);
SELECT message_id FROM accepted_message WHERE subscriber = 'w' ORDER BY 1;
-- A batch that has only unusable messages writes nothing, so it works in a read-only transaction.
BEGIN READ ONLY;
SELECT verdict, count(*) FROM accept_messages('w', ARRAY[NULL, '', :'long']) GROUP BY 1;
COMMIT;

CREATE FUNCTION look(message jsonb) RETURNS jsonb LANGUAGE plpgsql AS $$
BEGIN
    IF message ? 'raise' THEN
        RAISE EXCEPTION USING ERRCODE = message ->> 'raise', MESSAGE = 'raised';
    END IF;
    RETURN message;
END $$;
CREATE FUNCTION look(message_ids text[], messages jsonb[]) RETURNS void LANGUAGE plpgsql AS $$
BEGIN RAISE NOTICE '% %', message_ids, messages; END $$;
SELECT ordinality, t.short(message_id) AS message_id, verdict, response, sqlstate, message
  FROM consume_batch('c', ARRAY['a', NULL, '', 'b', :'long', NULL, 'a'], '{1,2,3,4,5,6,1}', 'look(jsonb)');
SELECT ordinality, t.short(message_id) AS message_id, verdict, sqlstate
  FROM consume_batch('c', ARRAY['d', NULL, 'e', ''], '{1,2,3,4}', 'look(text[],jsonb[])');
-- With 'stop', an unusable message ends the batch. If it follows another failure, it is itself not reached.
SELECT ordinality, message_id, verdict, sqlstate FROM consume_batch('c', ARRAY['f', NULL, 'g', '', 'a'], '{1,2,3,4,1}', 'look(jsonb)', 'stop');
SELECT ordinality, message_id, verdict, sqlstate FROM consume_batch('c', ARRAY['g', NULL, 'h'], ARRAY['{"raise": "P0001"}', '2', '3']::jsonb[], 'look(jsonb)', 'stop');
SELECT message_id FROM accepted_message WHERE subscriber = 'c' ORDER BY 1;

-- SQLSTATEs of server or transaction failures fail the whole call, so that the batch is retried. Others
-- fail only the message.
SELECT r.code AS raised, a.result, a.code
  FROM unnest('{08006,25006,40001,53100,55P03,57P01,58030,72000,F0000,F0001,XX001,XX002,0A000,22023,54001,55000,P0001,XX000}'::text[]) WITH ORDINALITY AS r (code, n),
       t.attempt(format('SELECT concat_ws('' '', verdict, sqlstate) FROM consume_batch(%L, %L, %L, %L)', 'f', ARRAY[r.code], ARRAY[jsonb_build_object('raise', r.code)], 'look(jsonb)')) AS a
 ORDER BY n;
-- PostgreSQL can raise XX000 in a race between sessions, so a message that fails with XX000 is tried once more.
CREATE SEQUENCE tries;
CREATE FUNCTION fail_at_first(message jsonb) RETURNS jsonb LANGUAGE plpgsql AS $$
BEGIN
    IF nextval('tries') = 2 THEN RAISE 'an internal error' USING ERRCODE = 'XX000'; END IF;
    RETURN message;
END $$;
SELECT message_id, verdict, sqlstate, response FROM consume_batch('i', '{a,b,c}', '{1,2,3}', 'fail_at_first(jsonb)', 'stop');
SELECT last_value AS calls FROM tries;
