-- A purge stops pausing for other sessions once a table has been unfinished for a minute, even if each call is shorter.
\i tests/regress/helpers/start.psql
SELECT FROM configure_operation('accept:v1', '{"retention": "1 day"}');
CALL purge_idempotency();
INSERT INTO accepted_message (subscriber, message_id, accepted_at) SELECT 's', n, '2001-01-01' FROM generate_series(1, 5) AS n;
-- Begins a round, and stops after one batch of accepted_message, as a short time_limit does. Shows whether it pauses.
CREATE FUNCTION t.purge(max_rows int, OUT purged int8, OUT has_old_start bool, OUT is_finished bool) LANGUAGE plpgsql AS $$
BEGIN
    UPDATE idempotency_purge_state SET round = (relation <> 'accepted_message'::regclass)::int;
    SET LOCAL client_min_messages = debug1;
    purged := (idempotency_purge_step(max_rows, NULL)).purged;
    SET LOCAL client_min_messages = notice;
    SELECT started_at < now() - interval '1 hour', finished_at IS NOT NULL INTO has_old_start, is_finished
      FROM idempotency_purge_progress WHERE table_name = 'accepted_message';
END $$;

-- A table whose last round was completed is not behind, however long ago that was.
UPDATE idempotency_purge_state SET started_at = started_at - interval '2 hours';
SELECT * FROM t.purge(1);

-- That call has left the table unfinished. Two hours later, the calls are behind until one of them finishes it.
UPDATE idempotency_purge_state SET started_at = started_at - interval '2 hours';
SELECT * FROM t.purge(1);
SELECT * FROM t.purge(1);
SELECT * FROM t.purge(10);

-- The purge has caught up, so the next one pauses again.
SELECT * FROM t.purge(10);
