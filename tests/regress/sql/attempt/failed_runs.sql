-- fail_attempt() ends a run without raising an error in any state, and attempt_may_have_acted() tells the next worker
-- about it.
\i tests/regress/helpers/start.psql
\i tests/regress/helpers/attempts.psql
\i tests/regress/helpers/histories.psql
SELECT configure_operation('charge:v1', '{"transient_statuses": [429]}'), configure_operation('pay:v1', '{"repeatable": true}');
SELECT count(*) FROM unnest('{charge:v1, sync:v1}'::text[]) AS o, unnest('{failed, timed out, ended}'::text[]) AS k,
    begin_attempt('s', o, k, '{}', token => :a);

-- The attempt is released if the operation is repeatable, and otherwise becomes unknown. A second call changes nothing.
SELECT o, n, state FROM unnest('{charge:v1, sync:v1}'::text[]) AS o, generate_series(1, 2) AS n,
    fail_attempt('s', o, 'failed', :a, 'call ' || n) ORDER BY o, n;
-- An unknown attempt stays unknown and keeps its note, even if the operation is repeatable.
SELECT state FROM mark_attempt_unknown('s', 'sync:v1', 'timed out', :a, 'attempt_timeout');
SELECT state FROM fail_attempt('s', 'sync:v1', 'timed out', :a, 'status 500');
-- If a retry has made the attempt unknown, the worker's note is added.
SELECT state FROM renew_attempt('s', 'charge:v1', 'timed out', :a, :now);
SELECT state FROM begin_attempt('s', 'charge:v1', 'timed out', '{}');
SELECT state FROM fail_attempt('s', 'charge:v1', 'timed out', :a, 'status 500');
-- A stale token, an ended attempt and a missing key are only reported.
SELECT state FROM fail_attempt('s', 'sync:v1', 'ended', :b);
SELECT state FROM complete_attempt('s', 'sync:v1', 'ended', :a, '1');
SELECT state FROM fail_attempt('s', 'sync:v1', 'ended', :a);
SELECT state FROM fail_attempt('s', 'sync:v1', 'missing', :a);

-- With a status, the run fails only if the contract lists the status as transient.
SELECT state IS NULL AS is_final FROM fail_attempt('s', 'charge:v1', 'ended', :a, 'status 402', 402);
SELECT state IS NULL AS is_final FROM fail_attempt('s', 'sync:v1', 'ended', :a, 'status 429', 429);
SELECT state FROM find_attempt('s', 'charge:v1', 'ended');
SELECT state FROM fail_attempt('s', 'charge:v1', 'ended', :a, 'status 429', 429);
SELECT operation, request_key, event, note FROM idempotency_attempt_history WHERE event <> 'begun' ORDER BY happened_at;

-- Invalid arguments are rejected, and so is a failure in the transaction that began the attempt.
SELECT n, t.short(statement) FROM (VALUES
    (1, $$SELECT * FROM fail_attempt('s', 'sync:v1', 'k', NULL)$$),
    (2, $$SELECT * FROM fail_attempt('s', 'sync:v1', 'k', gen_random_uuid(), ' ')$$),
    (3, $$SELECT * FROM fail_attempt('s', 'sync:v1', 'k', gen_random_uuid(), http_status => 600)$$),
    (4, $$SELECT * FROM fail_attempt('1', 'debit:v1', 'k', gen_random_uuid())$$),
    (5, $$SELECT may_have_acted AS state FROM attempt_may_have_acted('s', 'sync:v1', 'k', NULL)$$),
    (6, $$SELECT f.* FROM begin_attempt('s', 'sync:v1', 'k', '1') AS b, fail_attempt('s', 'sync:v1', 'k', b.token) AS f$$),
    (7, $$SELECT f.* FROM begin_attempt('s', 'charge:v1', 'k', '1') AS b, fail_attempt('s', 'charge:v1', 'k', b.token) AS f$$)
    ) AS v (n, statement) ORDER BY n;

-- A run may follow one that has acted, unless every earlier run was released or has the verdict retry. Without its
-- history, a later run must assume so.
CALL t.play('{run, release run, release release run, retry run, expire run, retry release run, release retry run,
              reconcile run, rekey run, retry reconcile run, reconcile release run, reconcile retry run,
              forget run, release forget run, release run forget}');
SELECT request_key, may_have_acted FROM idempotency_record AS r, attempt_may_have_acted(scope, operation, request_key, token)
 WHERE operation = 'pay:v1' ORDER BY may_have_acted, request_key;
-- fail_attempt() leaves the run unsettled.
SELECT attempt FROM begin_attempt('s', 'sync:v1', 'failed', '{}', token => :b);
SELECT may_have_acted FROM attempt_may_have_acted('s', 'sync:v1', 'failed', :b);
-- For a stale token, the current worker may act.
SELECT k, may_have_acted FROM unnest('{run, missing}'::text[]) AS k, attempt_may_have_acted('s', 'pay:v1', k, :a);

-- Both functions need access use.
CREATE ROLE idempotency_test_app;
SELECT grant_idempotency('idempotency_test_app', 'operate', scopes => '{*}');
SET ROLE idempotency_test_app;
SELECT state FROM public.fail_attempt('s', 'sync:v1', 'failed', :b);
SELECT may_have_acted FROM public.attempt_may_have_acted('s', 'sync:v1', 'failed', :b);
RESET ROLE;
SELECT revoke_idempotency('idempotency_test_app'), grant_idempotency('idempotency_test_app', 'use', scopes => '{*}');
SET ROLE idempotency_test_app;
SELECT may_have_acted FROM public.attempt_may_have_acted('s', 'sync:v1', 'failed', :b);
SELECT state FROM public.fail_attempt('s', 'sync:v1', 'failed', :b);
RESET ROLE;
SELECT revoke_idempotency('idempotency_test_app');
DROP ROLE idempotency_test_app;
