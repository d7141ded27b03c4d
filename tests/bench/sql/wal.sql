-- The benchmark runs each vacuum itself, so that none falls into a sample.
ALTER TABLE idempotency_record SET (autovacuum_enabled = off);
SELECT configure_operation('order:v1', '{"retention": "1 day"}');

CREATE FUNCTION random_key(created_at timestamptz) RETURNS text LANGUAGE sql
RETURN gen_random_uuid()::text;

-- A UUIDv7 for the given time. Keys that were all generated within seconds would compress too well.
CREATE FUNCTION ascending_key(created_at timestamptz) RETURNS text LANGUAGE sql
RETURN (lpad(to_hex((date_part('epoch', created_at) * 1000)::bigint), 12, '0') || '7'
        || substr(gen_random_uuid()::text, 16))::uuid::text;

-- A request or response of about 100 bytes.
CREATE FUNCTION body() RETURNS jsonb LANGUAGE sql
RETURN jsonb_build_object('id', gen_random_uuid(), 'item', gen_random_uuid());
