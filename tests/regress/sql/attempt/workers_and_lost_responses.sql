-- The results that a worker receives during an attempt, and when it retries a call whose response was lost.
\i tests/regress/helpers/start.psql
\i tests/regress/helpers/attempts.psql
-- Repeating a completion with an equal response replays it, even after the contract's storage mode, size limit and
-- transient statuses have changed. A different response raises 55000.
SELECT configure_operation('changed:v1', '{}');
SELECT state FROM begin_attempt('shop', 'changed:v1', 'k', '{}', token => :a);
SELECT state, replayed FROM complete_attempt('shop', 'changed:v1', 'k', :a, '{"charge": 1}', 503);
SELECT configure_operation('changed:v1', '{"keep_response": "digest", "max_response_bytes": 5, "transient_statuses": [503]}');
SELECT state, replayed, response FROM complete_attempt('shop', 'changed:v1', 'k', :a, '{"charge": 1.0}', 503);
SELECT t.short($$SELECT * FROM complete_attempt('shop', 'changed:v1', 'k', 'aaaaaaaa-0000-4000-8000-000000000000', '{"charge": 2}', 503)$$);
\pset null ''

-- If the caller passes no token, begin_attempt() generates one, which the worker uses to complete the attempt.
SELECT state, replayed, response, http_status, created_at IS NOT NULL AS created, completed_at, token IS NOT NULL AS token, attempt, retry_after,
       lease_until - clock_timestamp() BETWEEN interval '50 s' AND interval '60 s' AS a_minute, recovery_point, recovery_data, length(provider_key), request
  FROM begin_attempt('shop', 'charge:v1', 'k', '{"cents": 500}');
SELECT token AS given FROM find_attempt('shop', 'charge:v1', 'k') \gset
SELECT count(DISTINCT token) FROM generate_series(1, 20) AS n, begin_attempt('shop', 'charge:v1', 'many ' || n, '{}');
SELECT state, replayed, response, completed_at >= created_at AS ends_after, attempt, lease_until, retry_after, request
  FROM complete_attempt('shop', 'charge:v1', 'k', :'given', '{"charge": "ch_1"}', 201);
-- begin_attempt(), reserve_request(), run_sql_once() and find_request() all replay the completed attempt.
SELECT state, replayed, response, http_status, token, attempt FROM begin_attempt('shop', 'charge:v1', 'k', '{"cents": 500.0}');
SELECT state, replayed, response, http_status FROM reserve_request('shop', 'charge:v1', 'k', '{"cents": 500}');
SELECT state, replayed, response, http_status FROM run_sql_once('shop', 'charge:v1', 'k', '{"cents": 500}', 'SELECT 1');
SELECT state, replayed, response, http_status FROM find_request('shop', 'charge:v1', 'k');
-- Conversely, begin_attempt() replays a request that run_sql_once() completed.
SELECT state FROM run_sql_once('shop', 'charge:v1', 'here', '{}', 'SELECT 1');
SELECT state, replayed, response, token, attempt, provider_key FROM begin_attempt('shop', 'charge:v1', 'here', '{}');

-- Retrying begin_attempt() with the worker's token returns the same attempt. Other callers receive in_progress.
SELECT (t.tell($$SELECT * FROM begin_attempt('shop', 'charge:v1', 'lost', '{"n": 1}', token => 'aaaaaaaa-0000-4000-8000-000000000000')$$)).*;
SELECT (t.tell($$SELECT * FROM begin_attempt('shop', 'charge:v1', 'lost', '{"n": 1}', token => 'aaaaaaaa-0000-4000-8000-000000000000')$$)).*;
SELECT (t.tell($$SELECT * FROM begin_attempt('shop', 'charge:v1', 'lost', '{"n": 1}', token => 'bbbbbbbb-0000-4000-8000-000000000000')$$)).*;
SELECT (t.tell($$SELECT * FROM begin_attempt('shop', 'charge:v1', 'lost', '{"n": 1}')$$)).*;
-- A different request is a mismatch, whether the lease is live or expired, and even with the worker's token.
SELECT t.short($$SELECT * FROM begin_attempt('shop', 'charge:v1', 'lost', '{"n": 2}')$$),
       t.short($$SELECT * FROM begin_attempt('shop', 'charge:v1', 'lost', '{"n": 2}', token => 'aaaaaaaa-0000-4000-8000-000000000000')$$);
SELECT state FROM renew_attempt('shop', 'charge:v1', 'lost', :a, :now);
SELECT t.short($$SELECT * FROM begin_attempt('shop', 'charge:v1', 'lost', '{"n": 2}')$$);
-- A worker whose lease has expired can resume the attempt with a new lease, if nobody has taken it over.
SELECT (t.tell($$SELECT * FROM begin_attempt('shop', 'charge:v1', 'lost', '{"n": 1}', token => 'aaaaaaaa-0000-4000-8000-000000000000')$$)).*;
SELECT state, retry_after BETWEEN interval '50 s' AND interval '60 s' AS is_what_is_left FROM begin_attempt('shop', 'charge:v1', 'lost', '{"n": 1}');

-- Repeating the call that ended an attempt succeeds if its arguments are equal, and fails if they differ.
SELECT n, o.state, o.replayed, o.response, o.http_status, o.code, o.reason FROM (VALUES
    (1, $$SELECT * FROM complete_attempt('shop', 'charge:v1', 'lost', 'aaaaaaaa-0000-4000-8000-000000000000', '{"a": 1, "b": 2}')$$),
    (2, $$SELECT * FROM complete_attempt('shop', 'charge:v1', 'lost', 'aaaaaaaa-0000-4000-8000-000000000000', '{"b": 2.0, "a": 1}')$$),
    (3, $$SELECT * FROM complete_attempt('shop', 'charge:v1', 'lost', 'aaaaaaaa-0000-4000-8000-000000000000', '{"a": 1}')$$),
    (4, $$SELECT * FROM complete_attempt('shop', 'charge:v1', 'lost', 'aaaaaaaa-0000-4000-8000-000000000000', '{"a": 1, "b": 2}', 201)$$),
    (5, $$SELECT * FROM refuse_attempt('shop', 'charge:v1', 'lost', 'aaaaaaaa-0000-4000-8000-000000000000', '{"a": 1, "b": 2}', 200)$$)) AS v (n, statement),
    t.tell(statement) AS o ORDER BY n;
SELECT state FROM begin_attempt('shop', 'charge:v1', 'doubt', '{}', token => :a);
SELECT state, replayed FROM mark_attempt_unknown('shop', 'charge:v1', 'doubt', :a, 'no reply in 30 s');
SELECT n, o.state, o.code, o.reason FROM (VALUES
    (1, $$SELECT * FROM mark_attempt_unknown('shop', 'charge:v1', 'doubt', 'aaaaaaaa-0000-4000-8000-000000000000', 'no reply in 30 s')$$),
    (2, $$SELECT * FROM mark_attempt_unknown('shop', 'charge:v1', 'doubt', 'aaaaaaaa-0000-4000-8000-000000000000', 'another one')$$),
    (3, $$SELECT * FROM mark_attempt_unknown('shop', 'charge:v1', 'doubt', 'aaaaaaaa-0000-4000-8000-000000000000')$$)) AS v (n, statement),
    t.tell(statement) AS o ORDER BY n;
-- The worker can still complete an attempt that it marked as unknown.
SELECT state, response FROM complete_attempt('shop', 'charge:v1', 'doubt', :a, '"late"');

-- After a takeover, the previous worker cannot complete the attempt. Its renew_attempt() returns
-- in_progress, not an error.
SELECT state FROM begin_attempt('shop', 'sync:v1', 'k', '{}', :now, :a);
SELECT state, attempt FROM begin_attempt('shop', 'sync:v1', 'k', '{}', token => :b);
SELECT n, o.state, o.token, o.attempt, o.retry, o.code, o.reason, o.message FROM (VALUES
    (1, $$SELECT * FROM renew_attempt('shop', 'sync:v1', 'k', 'aaaaaaaa-0000-4000-8000-000000000000')$$),
    (2, $$SELECT * FROM complete_attempt('shop', 'sync:v1', 'k', 'aaaaaaaa-0000-4000-8000-000000000000', '1')$$),
    (3, $$SELECT * FROM begin_attempt('shop', 'sync:v1', 'k', '{}', token => 'aaaaaaaa-0000-4000-8000-000000000000')$$),
    (4, $$SELECT * FROM renew_attempt('shop', 'sync:v1', 'k', 'bbbbbbbb-0000-4000-8000-000000000000', '1 microsecond')$$),
    -- A replaced token cannot acquire the attempt again, even after the current lease expires.
    (5, $$SELECT * FROM begin_attempt('shop', 'sync:v1', 'k', '{}', token => 'aaaaaaaa-0000-4000-8000-000000000000')$$),
    (6, $$SELECT * FROM begin_attempt('shop', 'sync:v1', 'k', '{}', token => 'cccccccc-0000-4000-8000-000000000000')$$)) AS v (n, statement),
    t.tell(statement) AS o ORDER BY n;
-- An old token stays stale after the record is deleted. A token is also not valid for another scope, operation or key.
DELETE FROM idempotency_record WHERE operation = 'sync:v1';
SELECT t.short($$SELECT * FROM begin_attempt('shop', 'sync:v1', 'k', '{}', token => 'aaaaaaaa-0000-4000-8000-000000000000')$$);
SELECT state, attempt FROM begin_attempt('shop', 'sync:v1', 'k', '{}', token => :d);
SELECT state, attempt FROM begin_attempt('other', 'sync:v1', 'k', '{}');
SELECT n, t.short(statement) FROM (VALUES
    (1, $$SELECT * FROM complete_attempt('shop', 'sync:v1', 'k', 'bbbbbbbb-0000-4000-8000-000000000000', '1')$$),
    (2, $$SELECT * FROM complete_attempt('other', 'sync:v1', 'k', 'dddddddd-0000-4000-8000-000000000000', '1')$$),
    (3, $$SELECT * FROM release_attempt('shop', 'charge:v1', 'k', 'dddddddd-0000-4000-8000-000000000000')$$),
    (4, $$SELECT * FROM checkpoint_attempt('shop', 'sync:v1', 'nothing', 'dddddddd-0000-4000-8000-000000000000', 'x')$$)) AS v (n, statement) ORDER BY n;

-- An attempt cannot be finished in the transaction that began it or took it over, because the record must be durable
-- before the effect runs. Checkpoints and renewals are allowed.
BEGIN;
SELECT state FROM begin_attempt('shop', 'charge:v1', 'at once', '{}', token => :a);
SELECT state, recovery_point FROM checkpoint_attempt('shop', 'charge:v1', 'at once', :a, 'order stored');
SELECT state FROM renew_attempt('shop', 'charge:v1', 'at once', :a);
SELECT n, o.code, o.reason, o.message, o.hint FROM (VALUES
    (1, $$SELECT * FROM complete_attempt('shop', 'charge:v1', 'at once', 'aaaaaaaa-0000-4000-8000-000000000000', '1')$$),
    (2, $$SELECT * FROM refuse_attempt('shop', 'charge:v1', 'at once', 'aaaaaaaa-0000-4000-8000-000000000000', '1')$$),
    (3, $$SELECT * FROM mark_attempt_unknown('shop', 'charge:v1', 'at once', 'aaaaaaaa-0000-4000-8000-000000000000')$$)) AS v (n, statement),
    t.tell(statement) AS o ORDER BY n;
COMMIT;
SELECT state FROM complete_attempt('shop', 'charge:v1', 'at once', :a, '1');
BEGIN;
SAVEPOINT s;
SELECT state FROM begin_attempt('shop', 'charge:v1', 'savepoint', '{}', token => :a);
RELEASE s;
SAVEPOINT t;
SELECT t.short($$SELECT * FROM complete_attempt('shop', 'charge:v1', 'savepoint', 'aaaaaaaa-0000-4000-8000-000000000000', '1')$$);
ROLLBACK TO t;
SELECT t.short($$SELECT * FROM complete_attempt('shop', 'charge:v1', 'savepoint', 'aaaaaaaa-0000-4000-8000-000000000000', '1')$$);
-- Releasing the attempt is allowed in the same transaction, because it means that the effect was not performed.
SELECT state, token FROM release_attempt('shop', 'charge:v1', 'savepoint', :a);
COMMIT;
BEGIN;
SELECT state, attempt FROM begin_attempt('shop', 'charge:v1', 'savepoint', '{}', token => :b);
SELECT t.short($$SELECT * FROM complete_attempt('shop', 'charge:v1', 'savepoint', 'bbbbbbbb-0000-4000-8000-000000000000', '1')$$);
ROLLBACK;
-- Rolling back to a savepoint removes an attempt that was begun after it, and its token can be used again.
BEGIN;
SAVEPOINT s;
SELECT state FROM begin_attempt('shop', 'charge:v1', 'undone', '{}', token => :a);
ROLLBACK TO s;
SELECT t.short($$SELECT * FROM release_attempt('shop', 'charge:v1', 'undone', 'aaaaaaaa-0000-4000-8000-000000000000')$$);
SELECT state, attempt FROM begin_attempt('shop', 'charge:v1', 'undone', '{}', token => :a);
COMMIT;
SELECT state FROM complete_attempt('shop', 'charge:v1', 'undone', :a, '1');
-- A prepared transaction holds the key until it is decided.
BEGIN;
SELECT state FROM begin_attempt('shop', 'charge:v1', 'prepared', '{}', token => :a);
PREPARE TRANSACTION 'idempotency attempt';
SELECT t.short($$SELECT * FROM begin_attempt('shop', 'charge:v1', 'prepared', '{}', wait_timeout => '0')$$);
COMMIT PREPARED 'idempotency attempt';
BEGIN;
-- The attempt is already durable, so a transaction that resumes it with its token can also complete it.
SELECT state FROM begin_attempt('shop', 'charge:v1', 'prepared', '{}', token => :a);
SELECT state FROM complete_attempt('shop', 'charge:v1', 'prepared', :a, '1');
COMMIT;

-- A key that this transaction has reserved with reserve_request() cannot be begun or completed as an attempt.
BEGIN;
SELECT state FROM reserve_request('shop', 'charge:v1', 'reserved', '{}');
SELECT t.short($$SELECT * FROM begin_attempt('shop', 'charge:v1', 'reserved', '{}')$$),
       t.short($$SELECT * FROM complete_attempt('shop', 'charge:v1', 'reserved', 'aaaaaaaa-0000-4000-8000-000000000000', '1')$$);
ROLLBACK;

DROP EXTENSION idempotency CASCADE;
