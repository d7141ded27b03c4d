\i tests/regress/helpers/start.psql
-- The work and the memory of consume_batch grow with the batch, however many of its messages fail.

-- Sequences keep these counts, because a rollback does not undo them.
CREATE SEQUENCE received MINVALUE 0;
CREATE SEQUENCE last_bytes;
CREATE FUNCTION used_bytes() RETURNS bigint LANGUAGE sql RETURN (SELECT sum(total_bytes) FROM pg_backend_memory_contexts);
CREATE FUNCTION reject(messages int, is_last bool) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM setval('received', currval('received') + messages), CASE WHEN is_last THEN setval('last_bytes', used_bytes()) END;
    RAISE 'rejected' USING DETAIL = repeat('x', 10000);
END $$;
-- These are SQL functions, which keep their state in the caller's memory.
CREATE FUNCTION reject_one(message jsonb) RETURNS jsonb LANGUAGE sql AS
    $$SELECT message FROM reject(1, (message -> 'is_last')::bool)$$;
CREATE FUNCTION reject_all(ids text[], messages jsonb[]) RETURNS void LANGUAGE sql AS
    $$SELECT reject(cardinality(ids), (messages[1] -> 'is_last')::bool)$$;
CREATE FUNCTION measure(effect regprocedure, size int, OUT failed bigint, OUT received bigint, OUT is_small bool)
LANGUAGE plpgsql AS $$
DECLARE
    ids text[] := ARRAY(SELECT generate_series(1, size));
    messages jsonb[] := ARRAY(SELECT jsonb_build_object('is_last', n = size, 'text', repeat('x', 1000))
                                FROM generate_series(1, size) AS n);
    before bigint := used_bytes();
BEGIN
    PERFORM setval('received', 0);
    SELECT count(*) INTO failed FROM consume_batch('s', ids, messages, effect) WHERE verdict = 'failed';
    received := currval('received');
    is_small := currval('last_bytes') - before < 2000000 + 6000 * size;
END $$;

-- All messages of 1 kB fail. Four times as many cost four times as much.
SELECT effect, size, m.*
  FROM unnest(ARRAY['reject_one(jsonb)', 'reject_all(text[], jsonb[])']::regprocedure[]) AS effect,
       unnest(ARRAY[100, 400]) AS size, measure(effect, size) AS m
 ORDER BY effect, size;

-- Before the eighth failure, a whole-batch effect receives all the rest after each failure, as in 0.8.0.
CREATE FUNCTION show_range(ids text[], messages jsonb[]) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    RAISE NOTICE '% to %', ids[1], ids[cardinality(ids)];
    ASSERT NOT ids && '{1, 2, 5, 6, 7, 11, 12}';
END $$;
SELECT array_agg(message_id) AS failed
  FROM consume_batch('ranges', ARRAY(SELECT generate_series(1, 20)::text), NULL, 'show_range(text[], jsonb[])')
 WHERE verdict = 'failed';

-- So an effect that checks pairs of messages still gets the 50 good pairs that follow a bad message.
CREATE FUNCTION check_balance(ids text[], amounts jsonb[]) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    ASSERT (SELECT sum(amount::int) FROM unnest(amounts) AS amount) = 0;
END $$;
SELECT verdict, count(*)
  FROM consume_batch('pairs', ARRAY(SELECT generate_series(0, 100)::text),
                     '7'::jsonb || ARRAY(SELECT to_jsonb(n % 2 * 2 - 1) FROM generate_series(1, 100) AS n),
                     'check_balance(text[], jsonb[])')
 GROUP BY 1 ORDER BY 1;
