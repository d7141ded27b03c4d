-- The output of explain_request() and idempotency_attention in each situation that an operator may encounter.
-- Timestamps are masked.
\i tests/regress/helpers/start.psql
\pset format unaligned
\pset tuples_only on
SET datestyle = iso;
SET timezone = 'UTC';
CREATE FUNCTION t.told(scope text, operation text, request_key text) RETURNS SETOF text LANGUAGE sql AS $$
    SELECT '  ' || regexp_replace(line, '\d{4}-\d\d-\d\d \d\d:\d\d:\d\d[.\d]*\+00', '(time)', 'g')
      FROM public.explain_request(scope, operation, request_key) AS line
$$;
CREATE FUNCTION t.attention() RETURNS SETOF text LANGUAGE sql AS $$
    SELECT concat_ws(E'\n  ', concat_ws(' ', a.kind || ':', a.scope, a.operation, a.request_key,
                     CASE WHEN a.since <= clock_timestamp() THEN 'since (time)' ELSE 'since when?' END), a.situation,
                     regexp_replace(a.next_statement, '[-0-9a-f]{36}', '(entry)'))
      FROM public.idempotency_attention AS a ORDER BY a.kind COLLATE "C", a.operation, a.request_key
$$;
INSERT INTO account VALUES (1, 1000);
SELECT configure_operation('charge:v1', '{}');
SELECT configure_operation('mail:v1', '{"repeatable": true}');

-- 1. The key has never been used.
SELECT t.told('shop', 'order:v1', 'new');
-- 2. A request, a debit and a message have completed.
SELECT state FROM run_sql_once('shop', 'order:v1', 'done', '{}', 'SELECT 1', http_status => 201);
SELECT t.told('shop', 'order:v1', 'done');
SELECT debit_once(1, 'done', 100);
SELECT t.told('1', 'debit:v1', 'done');
SELECT consume_once('billing', '11111111-1111-4111-8111-111111111111', 1, 5);
SELECT t.told('billing', 'consume:v1', '11111111-1111-4111-8111-111111111111');
-- 3. The request has a stored refusal (created below).
BEGIN;
SELECT state FROM reserve_request('shop', 'order:v1', 'refused', '{}');
-- 4. Before that, the current transaction holds the reservation.
SELECT t.told('shop', 'order:v1', 'refused');
SELECT state FROM refuse_request('shop', 'order:v1', 'refused', '{"error": "sold out"}', http_status => 409);
COMMIT;
SELECT t.told('shop', 'order:v1', 'refused');
-- 5. The key was abandoned.
SELECT state FROM abandon_request('shop', 'order:v1', 'burnt');
SELECT t.told('shop', 'order:v1', 'burnt');
-- 6. The record was purged, and a tombstone remains.
INSERT INTO idempotency_record (scope, operation, request_key, state, completed_at) VALUES ('shop', 'order:v1', 'gone', 'gone', now());
SELECT t.told('shop', 'order:v1', 'gone');
-- None of these situations appears in idempotency_attention.
SELECT count(*) FROM idempotency_attention;

-- Attempts: 7. in progress; 8. lease expired; 9. lease expired, but repeatable; 10. outcome unknown; 11. released; 12.
-- inserted by hand, without a lease.
INSERT INTO idempotency_record (scope, operation, request_key, state, attempt, token, lease_until, recovery_point)
VALUES ('shop', 'charge:v1', 'live', 'pending', 1, gen_random_uuid(), now() + '1 hour', NULL),
       ('shop', 'charge:v1', 'stale', 'pending', 1, gen_random_uuid(), now() - interval '1 hour', 'card charged'),
       ('shop', 'mail:v1', 'stale', 'pending', 3, gen_random_uuid(), now() - interval '1 hour', NULL),
       ('it''s', 'charge:v1', 'unknown', 'unknown', 2, gen_random_uuid(), now() - interval '1 hour', NULL),
       ('shop', 'charge:v1', 'given back', 'pending', 1, NULL, '-infinity', NULL),
       ('shop', 'charge:v1', 'by hand', 'pending', 1, NULL, NULL, NULL);
INSERT INTO idempotency_attempt_history (scope, operation, request_key, event, attempt, role, login_role)
VALUES ('shop', 'charge:v1', 'given back', 'released', 1, 'cashier', 'cashier');
INSERT INTO idempotency_attempt_history (scope, operation, request_key, event, attempt, role, login_role, application_name)
VALUES ('shop', 'charge:v1', 'stale', 'begun', 1, 'cashier', 'cashier', 'till 7'), ('shop', 'mail:v1', 'stale', 'begun', 1, 'postman', 'postman', NULL),
       ('shop', 'mail:v1', 'stale', 'taken_over', 3, 'deputy', 'deputy', NULL);
SELECT t.told('shop', 'charge:v1', 'live');
SELECT t.told('shop', 'charge:v1', 'stale');
SELECT t.told('shop', 'mail:v1', 'stale');
SELECT t.told('it''s', 'charge:v1', 'unknown');
SELECT t.told('shop', 'charge:v1', 'given back');
SELECT t.told('shop', 'charge:v1', 'by hand');

-- 13. A prepared transaction holds keys, including one that it used in a savepoint.
BEGIN;
SELECT debit_once(1, 'prepared', 100);
SAVEPOINT s;
SELECT accept_message('mailer', 'm-1');
RELEASE s;
PREPARE TRANSACTION 'idempotency_test_attention';
SELECT t.told('1', 'debit:v1', 'prepared');
SELECT t.told('mailer', 'accept:v1', 'm-1');
-- A prepared transaction that only replayed holds no key, and is not reported.
BEGIN;
SELECT debit_once(1, 'done', 100);
CREATE TABLE other ();
PREPARE TRANSACTION 'idempotency_test_other';

-- 14. Records have outlived their retention, and have not been purged.
SELECT configure_operation('visit:v1', '{"retention": "30 days"}');
INSERT INTO idempotency_record (scope, operation, request_key, state, response, created_at, completed_at)
SELECT 'shop', 'visit:v1', n, 'completed', '{}', now() - n * interval '1 day', now() - n * interval '1 day'
  FROM generate_series(1, 42) AS n;
SELECT t.told('shop', 'visit:v1', '5');
-- The views still work if a record's timestamp was set to -infinity by hand.
BEGIN;
UPDATE idempotency_record SET completed_at = '-infinity' WHERE operation = 'visit:v1' AND request_key = '42';
SELECT kind, since < now() AS since FROM idempotency_attention WHERE kind = 'purge';
SELECT expired_records FROM idempotency_metrics WHERE operation = 'visit:v1';
ROLLBACK;

SELECT t.attention();
-- Running the suggested statements unedited changes nothing. Those that need an operator's decision fail.
SELECT a.kind, a.operation, r.code, r.message FROM idempotency_attention AS a, t.attempt(rtrim(a.next_statement, ';')) AS r
 WHERE a.kind <> 'purge' ORDER BY a.kind COLLATE "C", a.operation;
-- After claim_stale_attempts(), each stale attempt is either unknown, or in progress and listed if it has failed twice.
SELECT operation, request_key, state, attempt FROM claim_stale_attempts(100) ORDER BY 1, 2;
SELECT t.told('shop', 'charge:v1', 'stale');
SELECT t.told('shop', 'mail:v1', 'stale');
ROLLBACK PREPARED 'idempotency_test_attention';
ROLLBACK PREPARED 'idempotency_test_other';
SELECT kind, count(*) FROM idempotency_attention GROUP BY kind ORDER BY kind COLLATE "C";

-- Invalid arguments raise 22023.
\pset tuples_only off
\pset null '-'
SELECT code, reason, message FROM unnest(ARRAY[
    $$SELECT explain_request(NULL, 'order:v1', 'k')$$,
    $$SELECT explain_request('shop', 'order', 'k')$$,
    $$SELECT explain_request('shop', 'order:v1', NULL)$$,
    $$SELECT explain_request('shop', 'debit:v1', 'k')$$,
    $$SELECT explain_request('shop', 'consume:v1', 'k')$$,
    $$SELECT idempotency_has_access('all')$$]) AS s, t.attempt(s);
