-- If the provider did not respond but deduplicates requests, retry_attempt() releases the attempt to the next caller,
-- which receives the same provider key.
\i tests/regress/helpers/start.psql
\i tests/regress/helpers/attempts.psql
SELECT provider_key AS key FROM begin_attempt('s', 'sync:v1', 'k', '{"n": 1}', token => :a) \gset
SELECT state, replayed, token, attempt, lease_until FROM retry_attempt('s', 'sync:v1', 'k', :a, 'no reply in 30 s');
SELECT state, attempt FROM find_attempt('s', 'sync:v1', 'k');
-- After retry_attempt(), the token is stale.
SELECT n, o.state, o.code, o.reason FROM (VALUES
    (1, $$SELECT * FROM retry_attempt('s', 'sync:v1', 'k', 'aaaaaaaa-0000-4000-8000-000000000000')$$),
    (2, $$SELECT * FROM complete_attempt('s', 'sync:v1', 'k', 'aaaaaaaa-0000-4000-8000-000000000000', '1')$$),
    (3, $$SELECT * FROM begin_attempt('s', 'sync:v1', 'k', '{"n": 1}', token => 'aaaaaaaa-0000-4000-8000-000000000000')$$)) AS v (n, statement),
    t.tell(statement) AS o ORDER BY n;
-- The effect may have been performed, so abandon_request() returns unknown, even after the next worker
-- releases the attempt.
SELECT state FROM abandon_request('s', 'sync:v1', 'k');
SELECT state, attempt, request, provider_key = :'key' AS same_key FROM begin_attempt('s', 'sync:v1', 'k', '{"n": 1}', token => :b);
SELECT event, attempt, left(token::text, 1) AS token, note FROM idempotency_attempt_history ORDER BY happened_at;
SELECT state FROM release_attempt('s', 'sync:v1', 'k', :b);
SELECT state FROM abandon_request('s', 'sync:v1', 'k');
-- An attempt that was only ever released with release_attempt() can be abandoned.
SELECT state FROM begin_attempt('s', 'sync:v1', 'released', '{}', token => :a);
SELECT state FROM release_attempt('s', 'sync:v1', 'released', :a);
SELECT state FROM abandon_request('s', 'sync:v1', 'released');

-- retry_attempt() fails if the operation is not repeatable, and the worker keeps the attempt.
SELECT state FROM begin_attempt('s', 'charge:v1', 'k', '{}', token => :a);
SELECT code, reason, message, detail, hint FROM t.attempt($$SELECT state FROM retry_attempt('s', 'charge:v1', 'k', 'aaaaaaaa-0000-4000-8000-000000000000')$$);
SELECT state FROM renew_attempt('s', 'charge:v1', 'k', :a);
-- retry_attempt() fails for a completed or unknown attempt, a stale token and invalid arguments.
SELECT state FROM begin_attempt('s', 'sync:v1', 'ended', '{}', token => :a);
SELECT state FROM complete_attempt('s', 'sync:v1', 'ended', :a, '1');
SELECT state FROM begin_attempt('s', 'sync:v1', 'unknown', '{}', token => :a);
SELECT state FROM mark_attempt_unknown('s', 'sync:v1', 'unknown', :a);
SELECT n, o.state, o.code, o.reason, o.hint FROM (VALUES
    (1, $$SELECT * FROM retry_attempt('s', 'sync:v1', 'ended', 'aaaaaaaa-0000-4000-8000-000000000000')$$),
    (2, $$SELECT * FROM retry_attempt('s', 'sync:v1', 'unknown', 'aaaaaaaa-0000-4000-8000-000000000000')$$),
    (3, $$SELECT * FROM retry_attempt('s', 'sync:v1', 'nobody''s', 'aaaaaaaa-0000-4000-8000-000000000000')$$),
    (4, $$SELECT * FROM retry_attempt('s', 'sync:v1', 'k', NULL)$$),
    (5, $$SELECT * FROM retry_attempt('s', 'sync:v1', 'k', 'aaaaaaaa-0000-4000-8000-000000000000', ' ')$$)) AS v (n, statement),
    t.tell(statement) AS o ORDER BY n;

-- retry_attempt() implies that the provider was called, so it fails in the transaction that began the attempt.
BEGIN;
SELECT state FROM begin_attempt('s', 'sync:v1', 'too early', '{}', token => :a);
SELECT code, reason FROM t.attempt($$SELECT state FROM retry_attempt('s', 'sync:v1', 'too early', 'aaaaaaaa-0000-4000-8000-000000000000')$$);
SELECT state FROM release_attempt('s', 'sync:v1', 'too early', :a);
ROLLBACK;

-- retry_attempt() requires the 'use' grant for the scope. The 'read' grant is not enough.
CREATE ROLE idempotency_test_app;
SELECT grant_idempotency('idempotency_test_app', 'use', scopes => '{s}');
SELECT state FROM begin_attempt('s', 'sync:v1', 'role', '{}', token => :a);
SELECT state FROM begin_attempt('other', 'sync:v1', 'role', '{}', token => :a);
SET ROLE idempotency_test_app;
SELECT state FROM public.retry_attempt('s', 'sync:v1', 'role', :a);
SELECT state FROM public.retry_attempt('other', 'sync:v1', 'role', :a);
RESET ROLE;
CREATE ROLE idempotency_test_reader;
SELECT grant_idempotency('idempotency_test_reader', 'read', scopes => '{*}');
SET ROLE idempotency_test_reader;
SELECT state FROM public.retry_attempt('other', 'sync:v1', 'role', :a);
