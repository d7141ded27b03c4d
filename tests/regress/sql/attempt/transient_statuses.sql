-- A response whose status is in the contract's transient_statuses is returned as released. The effect is rolled back,
-- and no record is stored.
\i tests/regress/helpers/start.psql
\i tests/regress/helpers/effects.psql
\i tests/regress/helpers/attempts.psql
\pset null ''

SELECT configure_operation('pay:v1', '{"transient_statuses": [429, 500, 503]}');
SELECT o.* FROM t.outcome($$SELECT * FROM run_once('s', 'pay:v1', 'k', '{"amount": 1, "reply": {"error": "busy", "$http_status": 503}}', 'pay(jsonb)')$$) AS o;
SELECT state, replayed, response, http_status, created_at, completed_at, expires_at FROM run_once('s', 'pay:v1', 'k', '{"amount": 1}', 'pay(jsonb)', 429);
SELECT count(*) AS payments, (SELECT count(*) FROM idempotency_record) AS records FROM payment;
-- The key stays free, even for a different request. A stored response still replays, and an unlisted status is stored.
SELECT state, replayed, http_status FROM run_once('s', 'pay:v1', 'k', '{"amount": 2}', 'pay(jsonb)');
SELECT state, replayed, http_status FROM run_once('s', 'pay:v1', 'k', '{"amount": 2}', 'pay(jsonb)', 503);
SELECT state, http_status, response FROM run_sql_once('s', 'pay:v1', 'sql', '{}', $$INSERT INTO payment (amount) VALUES (7) RETURNING jsonb_build_object('$http_status', 500, 'n', 1)$$);
SELECT state, http_status FROM run_sql_once('s', 'pay:v1', 'sql', '{}', $$SELECT jsonb_build_object('$http_status', 504)$$);
-- A transient response rolls back only its own effect, also when repeated in one transaction or nested
-- in another effect.
BEGIN;
INSERT INTO payment (amount) VALUES (10);
SELECT state FROM run_once('s', 'pay:v1', 'twice', '{"amount": 3}', 'pay(jsonb)', 503);
SELECT state FROM run_once('s', 'pay:v1', 'twice', '{"amount": 4}', 'pay(jsonb)', 503);
SELECT * FROM current_request();
SELECT state FROM run_once('s', 'pay:v1', 'twice', '{"amount": 5}', 'pay(jsonb)');
COMMIT;
SELECT response FROM run_sql_once('s', 'outer:v1', 'k', '{}', $$SELECT state FROM run_once('s', 'pay:v1', 'inner', '{"amount": 6}', 'pay(jsonb)', 503)$$);
SELECT amount FROM payment ORDER BY n;
SELECT request_key, state, http_status FROM t.kept();
-- An effect's error is raised as usual. With save_refusals, it is stored with status 422, unless 422 is transient.
SELECT o.code, o.message FROM t.outcome($$SELECT * FROM run_once('s', 'pay:v1', 'error', '{"amount": 1, "raise": "P0001"}', 'pay(jsonb)')$$) AS o;
SELECT configure_operation('pay:v1', '{"save_refusals": true}');
SELECT o.* FROM t.outcome($$SELECT * FROM run_once('s', 'pay:v1', 'error', '{"amount": 1, "raise": "P0001"}', 'pay(jsonb)')$$) AS o;
SELECT configure_operation('pay:v1', '{"transient_statuses": [422]}');
SELECT o.* FROM t.outcome($$SELECT * FROM run_once('s', 'pay:v1', 'another', '{"amount": 1, "raise": "P0001"}', 'pay(jsonb)')$$) AS o;
SELECT o.state FROM t.outcome($$SELECT * FROM find_request('s', 'pay:v1', 'another')$$) AS o;
SELECT configure_operation('pay:v1', '{"transient_statuses": [429, 500, 503]}');
-- A transient status also rolls back the effect of a call without a key.
SELECT configure_operation('free:v1', '{"key_required": false, "transient_statuses": [503]}');
SELECT count(*) FROM payment;
SELECT state, http_status FROM run_once('s', 'free:v1', NULL, '{"amount": 1}', 'pay(jsonb)', 503);
SELECT count(*) FROM payment;

-- Functions that store an explicit response reject a transient status with 55000, and their hint says what to do.
BEGIN;
SELECT state FROM reserve_request('s', 'pay:v1', 'reserved', '{}');
SELECT a.code, a.reason, a.message, a.detail, a.hint FROM t.attempt($$SELECT complete_request('{}', 503)$$) AS a;
SELECT a.code, a.reason FROM t.attempt($$SELECT refuse_request('s', 'pay:v1', 'reserved', '{}', 429)$$) AS a;
SELECT state FROM complete_request('{}', 504);
COMMIT;
SELECT state FROM begin_attempt('s', 'pay:v1', 'attempt', '{}', token => :a);
SELECT n, a.code, a.reason, a.hint FROM (VALUES
    (1, $$SELECT complete_attempt('s', 'pay:v1', 'attempt', 'aaaaaaaa-0000-4000-8000-000000000000', '{}', 503)$$),
    (2, $$SELECT refuse_attempt('s', 'pay:v1', 'attempt', 'aaaaaaaa-0000-4000-8000-000000000000', '{}', 429)$$)) AS v (n, statement), t.attempt(statement) AS a ORDER BY n;
-- After the worker has followed the hint, a retry cannot call the provider again.
SELECT fail_attempt('s', 'pay:v1', 'attempt', :a);
SELECT state FROM begin_attempt('s', 'pay:v1', 'attempt', '{}');
SELECT a.code, a.reason, a.hint FROM t.attempt($$SELECT reconcile_attempt('s', 'pay:v1', 'attempt', 'refused', 'busy', http_status => 503)$$) AS a;
SELECT state FROM find_attempt('s', 'pay:v1', 'attempt');
-- No hint advises a verdict without asking the provider. Here it did nothing, so the request may run again.
SELECT a.hint FROM unnest('{reset_request,forget_request}'::text[]) AS f, t.attempt('SELECT ' || f || $$('s', 'pay:v1', 'attempt')$$) AS a;
SELECT state FROM reconcile_attempt('s', 'pay:v1', 'attempt', 'retry', 'not charged');
SELECT state FROM begin_attempt('s', 'pay:v1', 'attempt', '{}', token => :b);
-- After the second run, the provider reports a charge. A retry gets that outcome, and the record can be erased.
SELECT fail_attempt('s', 'pay:v1', 'attempt', :b);
SELECT state FROM reconcile_attempt('s', 'pay:v1', 'attempt', 'completed', 'charged', '1', 201);
SELECT state, replayed, http_status FROM begin_attempt('s', 'pay:v1', 'attempt', '{}');
SELECT forget_request('s', 'pay:v1', 'attempt');

DROP EXTENSION idempotency CASCADE;
