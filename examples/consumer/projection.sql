-- The table has no unique constraint: consume_batch() alone prevents duplicates.
CREATE TABLE parcel (order_id bigint NOT NULL, grams bigint NOT NULL CHECK (grams > 0));

CREATE FUNCTION take_order(message jsonb) RETURNS jsonb LANGUAGE sql AS $$
    INSERT INTO parcel VALUES ((message ->> 'order')::bigint, (message ->> 'grams')::bigint)
    RETURNING to_jsonb(order_id)
$$;

-- Messages that cannot be applied, as the broker delivered them.
CREATE TABLE dead_letter (stream_sequence bigint NOT NULL, message_id bytea, body bytea, reason text NOT NULL);
-- Absorbs redeliveries. The sequence number alone is not enough, because a recreated stream reuses it.
CREATE UNIQUE INDEX ON dead_letter (stream_sequence, sha256(message_id), sha256(body)) NULLS NOT DISTINCT;

-- Converts one message. A jsonb[] parameter would instead fail the whole batch on \u0000, a lone surrogate or invalid JSON.
CREATE FUNCTION parse_message(raw_id bytea, body bytea, OUT id text, OUT message jsonb, OUT error text) LANGUAGE plpgsql AS $$
BEGIN
    message := convert_from(body, 'UTF8')::jsonb;
    id := convert_from(raw_id, 'UTF8');
EXCEPTION WHEN data_exception OR program_limit_exceeded THEN
    error := SQLERRM;
END
$$;

-- Applies a batch and returns one verdict per message. A message that could not be parsed has no ID, so it is 'failed'.
CREATE FUNCTION take_orders(sequences bigint[], ids bytea[], bodies bytea[]) RETURNS SETOF text LANGUAGE sql AS $$
    WITH delivery AS (
        SELECT * FROM unnest(sequences, ids, bodies) WITH ORDINALITY AS d (sequence, raw_id, body), parse_message(raw_id, body)
    ), result AS MATERIALIZED (
        SELECT * FROM consume_batch('warehouse', ARRAY(SELECT id FROM delivery ORDER BY ordinality),
                                    ARRAY(SELECT message FROM delivery ORDER BY ordinality), 'take_order(jsonb)')
    ), rejected AS (
        INSERT INTO dead_letter
        SELECT d.sequence, d.raw_id, d.body, COALESCE(d.error, r.message, r.verdict)
          FROM delivery AS d JOIN result AS r USING (ordinality)
         WHERE r.verdict IN ('failed', 'mismatch')
         ORDER BY d.sequence
            ON CONFLICT DO NOTHING
    )
    SELECT verdict FROM result ORDER BY ordinality
$$;
