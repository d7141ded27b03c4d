-- A key that ended with the verdict abandoned expires like a completed key. A key that abandon_request() has fenced
-- leaves a tombstone, even if it had an attempt.
\i tests/regress/helpers/start.psql
\i tests/regress/helpers/attempts.psql
\i tests/regress/helpers/histories.psql
SELECT configure_operation('pay:v1', '{"repeatable": true, "retention": "7 days"}');
CREATE PROCEDURE abandon_keys() LANGUAGE plpgsql AS $$
BEGIN
    CALL t.play('{release old, reconcile old, release hour, release release, release}');
    PERFORM reconcile_attempt('s', 'pay:v1', request_key, 'abandoned', 'the job', expected_token => expected_token)
       FROM find_recoverable_attempts('pay:v1', '0');
    PERFORM reconcile_attempt('s', 'pay:v1', key, 'abandoned', 'the job') FROM unnest('{release hour, release release}'::text[]) AS key;
    PERFORM abandon_request('s', 'pay:v1', key) FROM unnest('{release, new}'::text[]) AS key;
    DELETE FROM idempotency_attempt_history WHERE request_key = 'release release';
    UPDATE idempotency_record SET completed_at = completed_at - interval '8 days' WHERE request_key <> 'release hour';
END $$;
CREATE VIEW kept AS
    SELECT request_key, r.state, count(h.event) AS events
      FROM idempotency_record AS r FULL JOIN idempotency_attempt_history AS h USING (request_key) GROUP BY 1, 2 ORDER BY 1;

-- The keys "release old" and "reconcile old" are deleted with their history. "release hour" is within its retention.
-- The history of "release release" was deleted, so it counts as fenced.
CALL abandon_keys();
SELECT purge_idempotency_batch(100);
TABLE kept;
SELECT state, attempt FROM begin_attempt('s', 'pay:v1', 'release old', '1');

-- With a tombstone_retention, they leave tombstones too. The error does not claim that the request was performed.
TRUNCATE idempotency_record, idempotency_attempt_history;
SELECT configure_operation('pay:v1', '{"tombstone_retention": "7 days"}');
CALL abandon_keys();
SELECT purge_idempotency_batch(100);
TABLE kept;
\set VERBOSITY terse
SELECT state FROM begin_attempt('s', 'pay:v1', 'release old', '1');
