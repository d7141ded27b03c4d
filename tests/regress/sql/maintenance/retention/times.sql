-- Retention is measured in seconds from completion. Clock changes, daylight saving time, month lengths and extremely
-- long intervals never cause a record to be purged early.
\i tests/regress/helpers/start.psql
SET client_min_messages = warning;
INSERT INTO account VALUES (1, 1000);

-- The clock was a year ahead and has been corrected. Records from the future are kept, and old ones are still purged.
SELECT configure_operation('accept:v1', '{"retention": "30 days", "tombstone_retention": "30 days"}');
INSERT INTO accepted_message (subscriber, message_id, accepted_at)
VALUES ('s', 'from the future', now() + interval '1 year'), ('s', 'fresh', now()), ('s', 'old', now() - interval '31 days'),
       ('s', 'infinitely late', 'infinity');
UPDATE idempotency_purge_state SET started_at = now() + interval '1 year', finished_at = now() + interval '1 year';
SELECT purge_idempotency_batch(100);
SELECT message_id, comparison AS gone FROM accepted_message ORDER BY 1;
TRUNCATE accepted_message;

-- A day, a month and a year have the same length in every time zone, including those with daylight saving time.
SELECT configure_operation('accept:v1', '{"retention": "1 day", "tombstone_retention": null}');
CREATE FUNCTION t.expired(zone text, OUT day text, OUT month text, OUT year text) LANGUAGE plpgsql AS $$
DECLARE
    -- The age in seconds at which a record expires under each retention.
    seconds CONSTANT text := 'SELECT extract(epoch FROM clock_timestamp() - idempotency_before(%L))::int';
BEGIN
    PERFORM set_config('timezone', zone, true);
    EXECUTE format(seconds, '1 day') INTO day;
    EXECUTE format(seconds, '1 month') INTO month;
    EXECUTE format(seconds, '1 year') INTO year;
END $$;
SELECT zone, e.* FROM unnest('{UTC,Europe/Berlin,America/New_York,Australia/Lord_Howe}'::text[]) AS zone, t.expired(zone) AS e;
INSERT INTO accepted_message (subscriber, message_id, accepted_at)
SELECT 's', n, now() - interval '24 hours' + n * interval '1 minute' FROM unnest('{-2,-1,1,2,60}'::int[]) AS n;
SET timezone = 'Europe/Berlin';
SELECT purge_idempotency_batch(100);
SELECT string_agg(message_id, ' ' ORDER BY message_id::int) FROM accepted_message;
TRUNCATE accepted_message;

-- A retention that reaches beyond the range of timestamps does not fail, and never expires.
SELECT configure_operation('accept:v1', '{"retention": "1 second", "tombstone_retention": "100000 years"}');
INSERT INTO accepted_message (subscriber, message_id, accepted_at) VALUES ('s', 'for ever', '-infinity'), ('s', 'old', '1000-01-01 BC');
SELECT purge_idempotency_batch(100), purge_idempotency_batch(100);
SELECT configure_operation('accept:v1', '{"retention": "100000 years"}');
TRUNCATE accepted_message;
INSERT INTO accepted_message (subscriber, message_id, accepted_at) VALUES ('s', 'old', '1000-01-01 BC');
SELECT purge_idempotency_batch(100);
SELECT idempotency_is_expired('accept:v1', 'completed', '1000-01-01 BC') AS accepted,
       idempotency_is_expired('none:v1', 'completed', '-infinity') AS undefined;

-- The retention counts from completed_at, not created_at. A record without completed_at is kept.
SELECT configure_operation('long:v1', '{"retention": "30 days"}');
INSERT INTO idempotency_record (scope, operation, request_key, state, request, response, created_at, completed_at)
VALUES ('s', 'long:v1', 'k', 'completed', '1', '1', now() - interval '1 year', now() - interval '29 days'),
       ('s', 'long:v1', 'without an end', 'completed', '1', '1', now() - interval '1 year', NULL);
SELECT purge_idempotency_batch(100);
UPDATE idempotency_record SET completed_at = completed_at - interval '2 days';
SELECT purge_idempotency_batch(100);
SELECT request_key FROM idempotency_record;
