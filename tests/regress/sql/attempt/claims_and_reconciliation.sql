-- Recovery of unfinished attempts: a worker claims those whose lease has expired, and an operator reconciles those
-- whose outcome is unknown. The history records who did what.
\i tests/regress/helpers/start.psql
\i tests/regress/helpers/attempts.psql
\pset null ''
SET application_name = 'worker';

SELECT k, state FROM unnest('{first,second,live}'::text[]) AS k, begin_attempt('shop', 'sync:v1', k, jsonb_build_object('k', k), CASE k WHEN 'live' THEN interval '1 hour' ELSE :now END, :a) ORDER BY k;
SELECT state FROM checkpoint_attempt('shop', 'sync:v1', 'second', :a, 'sent', '{"page": 7}', :now);
SELECT state FROM begin_attempt('shop', 'charge:v1', 'not repeatable', '{}', :now, :a);
SELECT state FROM begin_attempt('shop', 'charge:v1', 'given back', '{}', token => :a);
SELECT state, lease_until FROM release_attempt('shop', 'charge:v1', 'given back', :a, 'the card was not found');
-- claim_stale_attempts() returns the attempts in order of lease expiry. The released attempt comes last.
BEGIN;
SELECT operation, request_key, state, attempt, token IS NOT NULL AS token FROM claim_stale_attempts(2);
SELECT operation, request_key, state FROM claim_stale_attempts(2);
ROLLBACK;
-- A claim returns the recovery point, request and provider key. An expired attempt that is not repeatable becomes
-- unknown, and is returned only once.
SELECT operation, request_key, state, attempt, token <> :a AS new_token, lease_until - clock_timestamp() BETWEEN interval '290 s' AND interval '300 s' AS lease,
       recovery_point, recovery_data, request, length(provider_key)
  FROM claim_stale_attempts(10, lease => '5 minutes') ORDER BY request_key;
SELECT count(*) FROM claim_stale_attempts(10);
SELECT state FROM begin_attempt('shop', 'charge:v1', 'not repeatable', '{}');
-- The operation argument restricts the claim to that operation.
SELECT state FROM renew_attempt('shop', 'sync:v1', 'live', :a, :now);
SELECT state FROM begin_attempt('shop', 'charge:v1', 'another', '{}', :now);
SELECT operation, request_key, state FROM claim_stale_attempts(10, 'charge:v1');
SELECT operation, request_key, state FROM claim_stale_attempts(10, 'sync:v1');
-- A claimed attempt cannot be completed in the transaction that claimed it.
SELECT state FROM begin_attempt('shop', 'sync:v1', 'at once', '{}', :now);
BEGIN;
SELECT t.short(format('SELECT * FROM complete_attempt(%L, %L, %L, %L, %L)', scope, operation, request_key, token, '1')) FROM claim_stale_attempts(10);
ROLLBACK;
-- reconcile_attempt() cannot complete or refuse an attempt that its own transaction began, but can allow a retry.
BEGIN;
SELECT state FROM begin_attempt('shop', 'charge:v1', 'begun here', '{}', :now);
SELECT t.short($$SELECT * FROM reconcile_attempt('shop', 'charge:v1', 'begun here', 'completed', 'seen', '1')$$),
       t.short($$SELECT * FROM reconcile_attempt('shop', 'charge:v1', 'begun here', 'refused', 'not there')$$),
       t.short($$SELECT * FROM reconcile_attempt('shop', 'charge:v1', 'begun here', 'retry', 'not there')$$);
ROLLBACK;

-- An operator reconciles attempts as completed and as refused. Retries then replay those results.
SELECT state FROM begin_attempt('shop', 'charge:v1', 'lost', '{}', :now, :a);
SELECT state, replayed, response, http_status, attempt FROM reconcile_attempt('shop', 'charge:v1', 'lost', 'completed', 'charge ch_9 is in the provider''s list', '{"charge": "ch_9"}');
SELECT state, replayed, response, http_status FROM begin_attempt('shop', 'charge:v1', 'lost', '{}');
SELECT state, replayed, response, http_status FROM reconcile_attempt('shop', 'charge:v1', 'not repeatable', 'refused', 'never arrived', http_status => 410);
SELECT state, replayed, response, http_status FROM begin_attempt('shop', 'charge:v1', 'not repeatable', '{}');
-- After a reconciliation, a second operator or the late worker can repeat the same result. Another one raises 55000.
SELECT n, o.state, o.replayed, o.code, o.reason, o.hint FROM (VALUES
    (1, $$SELECT * FROM reconcile_attempt('shop', 'charge:v1', 'lost', 'completed', 'I see it too', '{"charge": "ch_9"}')$$),
    (2, $$SELECT * FROM reconcile_attempt('shop', 'charge:v1', 'lost', 'refused', 'I do not')$$),
    (3, $$SELECT * FROM reconcile_attempt('shop', 'charge:v1', 'lost', 'retry', 'again')$$),
    (4, $$SELECT * FROM complete_attempt('shop', 'charge:v1', 'lost', 'aaaaaaaa-0000-4000-8000-000000000000', '{"charge": "ch_9"}')$$),
    (5, $$SELECT * FROM complete_attempt('shop', 'charge:v1', 'lost', 'aaaaaaaa-0000-4000-8000-000000000000', '{"charge": "ch_8"}')$$)) AS v (n, statement),
    t.tell(statement) AS o ORDER BY n;
-- The verdict 'retry' invalidates the old token and allows exactly one more attempt, even if the
-- operation is not repeatable.
SELECT state FROM begin_attempt('shop', 'charge:v1', 'again', '{}', :now, :a);
SELECT state, token, attempt FROM reconcile_attempt('shop', 'charge:v1', 'again', 'retry', 'not at the provider', expected_token => :a);
SELECT t.short($$SELECT * FROM complete_attempt('shop', 'charge:v1', 'again', 'aaaaaaaa-0000-4000-8000-000000000000', '1')$$);
SELECT state, attempt FROM begin_attempt('shop', 'charge:v1', 'again', '{}', :now, :b);
SELECT state, attempt FROM begin_attempt('shop', 'charge:v1', 'again', '{}', :now);
-- reconcile_attempt() fails if expected_token is not the current token, or if the key has no record.
SELECT n, t.short(statement) FROM (VALUES
    (1, $$SELECT * FROM reconcile_attempt('shop', 'charge:v1', 'again', 'retry', 'x', expected_token => 'aaaaaaaa-0000-4000-8000-000000000000')$$),
    (2, $$SELECT * FROM reconcile_attempt('shop', 'charge:v1', 'nothing', 'retry', 'x')$$),
    (3, $$SELECT * FROM reconcile_attempt('shop', 'charge:v1', 'again', 'retry', 'x', expected_token => 'bbbbbbbb-0000-4000-8000-000000000000')$$)) AS v (n, statement) ORDER BY n;

-- The history records each event with its token, note, role and application name.
CREATE ROLE idempotency_test_person;
SELECT grant_idempotency('idempotency_test_person', 'operate', scopes => '{shop}');
SELECT state FROM begin_attempt('shop', 'charge:v1', 'told', '{}', token => :a);
SELECT state FROM mark_attempt_unknown('shop', 'charge:v1', 'told', :a, 'timeout');
SET ROLE idempotency_test_person;
SET application_name = 'console';
SELECT state FROM reconcile_attempt('shop', 'charge:v1', 'told', 'retry', 'called the provider');
RESET ROLE;
SELECT attempt, event, left(token::text, 1) AS token, note, replace(role, current_user, 'me') AS role, login_role = session_user AS login,
       application_name, happened_at <= clock_timestamp() AS at
  FROM idempotency_attempt_history WHERE request_key = 'told' ORDER BY happened_at;
SELECT request_key, string_agg(attempt || ' ' || event, ', ' ORDER BY happened_at) FROM idempotency_attempt_history GROUP BY 1 ORDER BY 1;
-- History rows cannot be updated, but can be deleted.
SELECT a.code, a.reason, a.message FROM t.attempt($$UPDATE idempotency_attempt_history SET note = 'other'$$) AS a;
DELETE FROM idempotency_attempt_history WHERE scope = 'shop' AND operation = 'charge:v1' AND request_key = 'told';

SELECT revoke_idempotency('idempotency_test_person');
DROP EXTENSION idempotency CASCADE;
DROP ROLE idempotency_test_person;
