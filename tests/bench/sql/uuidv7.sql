-- For servers before 18, which have none: milliseconds, the version, and the rest of a random UUID.
CREATE FUNCTION public.uuidv7() RETURNS uuid LANGUAGE sql
RETURN (lpad(to_hex((date_part('epoch', clock_timestamp()) * 1000)::bigint), 12, '0') || '7'
        || substr(gen_random_uuid()::text, 16))::uuid;
