-- Situations as somebody meets them at three in the morning: what idempotency_attention and
-- explain_request() say of each. Times and the numbers of processes are blanked out.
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
                     CASE WHEN a.since <= clock_timestamp() THEN 'since (time)' ELSE 'since when?' END), a.situation, a.next_statement)
      FROM public.idempotency_attention AS a ORDER BY a.kind COLLATE "C", a.operation, a.request_key
$$;
INSERT INTO account VALUES (1, 1000);
SELECT define_operation('charge:v1');
SELECT define_operation('mail:v1', repeatable => true);

-- 1. Nobody has used the key.
SELECT t.told('shop', 'order:v1', 'new');
-- 2. It was performed.
SELECT state FROM run_sql_once('shop', 'order:v1', 'done', '{}', 'SELECT 1', http_status => 201);
SELECT t.told('shop', 'order:v1', 'done');
SELECT debit_once(1, 'done', 100);
SELECT t.told('1', 'debit:v1', 'done');
SELECT consume_once('billing', '11111111-1111-4111-8111-111111111111', 1, 5);
SELECT t.told('billing', 'consume:v1', '11111111-1111-4111-8111-111111111111');
-- 3. It was refused for good.
BEGIN;
SELECT state FROM reserve_request('shop', 'order:v1', 'refused', '{}');
-- 4. This transaction is at work on it.
SELECT t.told('shop', 'order:v1', 'refused');
SELECT state FROM refuse_request('shop', 'order:v1', 'refused', '{"error": "sold out"}', http_status => 409);
COMMIT;
SELECT t.told('shop', 'order:v1', 'refused');
-- 5. The client gave it up.
SELECT state FROM abandon_request('shop', 'order:v1', 'burnt');
SELECT t.told('shop', 'order:v1', 'burnt');
-- 6. It was purged, and a mark is left.
INSERT INTO idempotency_record (scope, operation, request_key, state, completed_at) VALUES ('shop', 'order:v1', 'gone', 'gone', now());
SELECT t.told('shop', 'order:v1', 'gone');
-- Until here nobody has to do anything.
SELECT count(*) FROM idempotency_attention;

-- 7. An attempt is under way; 8. its owner has died; 9. so has that of one that may be repeated; 10. nobody
-- knows; 11. it was given back; 12. somebody has written a row by hand.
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

-- 13. A prepared transaction holds keys, in a savepoint too.
BEGIN;
SELECT debit_once(1, 'prepared', 100);
SAVEPOINT s;
SELECT accept_message('mailer', 'm-1');
RELEASE s;
PREPARE TRANSACTION 'idempotency_test_attention';
SELECT t.told('1', 'debit:v1', 'prepared');
SELECT t.told('mailer', 'accept:v1', 'm-1');
-- One that has only read holds none.
BEGIN;
SELECT debit_once(1, 'done', 100);
CREATE TABLE other ();
PREPARE TRANSACTION 'idempotency_test_other';

-- 14. Records are kept longer than they have to be.
SELECT define_operation('visit:v1', retention => '30 days');
INSERT INTO idempotency_record (scope, operation, request_key, state, response, created_at, completed_at)
SELECT 'shop', 'visit:v1', n, 'completed', '{}', now() - n * interval '1 day', now() - n * interval '1 day'
  FROM generate_series(1, 42) AS n;
SELECT t.told('shop', 'visit:v1', '5');
-- Whatever plain SQL has made of the times.
BEGIN;
UPDATE idempotency_record SET completed_at = '-infinity' WHERE operation = 'visit:v1' AND request_key = '42';
SELECT kind, since < now() AS since FROM idempotency_attention WHERE kind = 'purge';
SELECT expired_records FROM idempotency_metrics WHERE operation = 'visit:v1';
ROLLBACK;

SELECT t.attention();
-- The statements change nothing by themselves: nobody settles an unknown outcome without a verdict of his own.
SELECT a.kind, a.operation, r.code, r.message FROM idempotency_attention AS a, t.attempt(rtrim(a.next_statement, ';')) AS r
 WHERE a.kind <> 'purge' ORDER BY a.kind COLLATE "C", a.operation;
-- What the worker does of whom the situation speaks.
SELECT operation, request_key, state, attempt FROM claim_stale_attempts(100) ORDER BY 1, 2;
SELECT t.told('shop', 'charge:v1', 'stale');
SELECT t.told('shop', 'mail:v1', 'stale');
ROLLBACK PREPARED 'idempotency_test_attention';
ROLLBACK PREPARED 'idempotency_test_other';
SELECT kind, count(*) FROM idempotency_attention GROUP BY kind ORDER BY kind COLLATE "C";

-- Bad input.
\pset tuples_only off
\pset null '-'
SELECT code, reason, message FROM unnest(ARRAY[
    $$SELECT explain_request(NULL, 'order:v1', 'k')$$,
    $$SELECT explain_request('shop', 'order', 'k')$$,
    $$SELECT explain_request('shop', 'order:v1', NULL)$$,
    $$SELECT explain_request('shop', 'debit:v1', 'k')$$,
    $$SELECT explain_request('shop', 'consume:v1', 'k')$$,
    $$SELECT idempotency_has_access('all')$$]) AS s, t.attempt(s);
