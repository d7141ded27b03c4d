-- idempotency_keys shows the records of all tables in one format. It agrees with find_request(), however each table
-- encodes a record's state.
\i tests/regress/helpers/start.psql
\i tests/regress/helpers/alone.psql
\i tests/regress/helpers/effects.psql
\pset null '-'
INSERT INTO account VALUES (1, 1000);
SELECT configure_operation('debit:v1', '{"retention": "1 month"}');
SELECT configure_operation('pay:v1', '{"retention": "2 days", "save_refusals": true}');
SELECT configure_operation('kept:v1', '{"retention": "290000 years"}');
SELECT debit_once(1, 'done', 100) IS NOT NULL AS debited;
SELECT state FROM abandon_request('1', 'debit:v1', 'burnt');
SELECT consume_once('s', '11111111-1111-4111-8111-111111111111', 1, 5, '{"n": 1}');
SELECT consume_once('s', '22222222-2222-4222-8222-222222222222', 1, 5);
SELECT alone.accept_message('s', 'with', '{"n": 2}'), alone.accept_message('s', 'without');
SELECT state FROM abandon_request('s', 'accept:v1', 'burnt');
SELECT state FROM run_once('s', 'pay:v1', 'done', '{"amount": 5}', 'pay(jsonb)', http_status => 201);
SELECT state FROM run_once('s', 'pay:v1', 'refused', '{"amount": 5, "raise": "P0001"}', 'pay(jsonb)');
SELECT state FROM run_once('s', 'kept:v1', 'done', '{"amount": 5}', 'pay(jsonb)');
SELECT state FROM abandon_request('s', 'pay:v1', 'burnt');
-- Add tombstones and unfinished attempts.
INSERT INTO request_result VALUES (1, 'debit:v1', 'gone', 'null', '"gone"');
INSERT INTO processed_message VALUES ('s', '33333333-3333-4333-8333-333333333333', 1, 0);
INSERT INTO accepted_message VALUES ('s', 'gone', 'null', 'null');
INSERT INTO idempotency_record (scope, operation, request_key, state, attempt, token, lease_until, recovery_point, recovery_data, provider_key)
VALUES ('s', 'pay:v1', 'gone', 'gone', NULL, NULL, NULL, NULL, NULL, NULL),
       ('s', 'pay:v1', 'attempt', 'pending', 2, '44444444-4444-4444-8444-444444444444', now() + '1 hour', 'charged', '{"charge": 7}', 'p-1'),
       ('s', 'pay:v1', 'unknown', 'unknown', 1, '55555555-5555-4555-8555-555555555555', now(), NULL, NULL, 'p-2');
SELECT scope, operation, request_key, state, http_status, sqlstate, attempt, recovery_point, request, response,
       message, detail, hint, recovery_data, provider_key, left(token::text, 8) AS token
  FROM idempotency_keys ORDER BY scope, operation, request_key;

-- Compare with find_request(). Pending attempts are excluded, because that function reports the state of their lease.
SELECT count(*) AS records,
       count(*) FILTER (WHERE (k.state, k.created_at, k.completed_at, k.expires_at, k.http_status, k.sqlstate, k.response, k.message, k.detail, k.hint)
                              IS NOT DISTINCT FROM
                              (f.state, f.created_at, f.completed_at, f.expires_at, f.http_status, f.sqlstate, f.response, f.message, f.detail, f.hint)) AS found_alike
  FROM idempotency_keys AS k LEFT JOIN LATERAL find_request(k.scope, k.operation, k.request_key) AS f ON true
 WHERE k.state <> 'pending';
SELECT operation, state, expires_at = completed_at + make_interval(secs => 86400 * 2) AS two_days, count(*)
  FROM idempotency_keys WHERE operation = 'pay:v1' GROUP BY 1, 2, 3 ORDER BY 1, 2;

-- The view shows the current transaction's reservation as pending.
BEGIN;
SELECT state FROM reserve_request('s', 'pay:v1', 'open', '{}');
SELECT state, attempt, request FROM idempotency_keys WHERE request_key = 'open';
ROLLBACK;

-- Looking up one key of a custom operation uses the primary key of idempotency_record, and reads no other table.
CREATE FUNCTION t.reads(statement text) RETURNS SETOF text LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE line text;
BEGIN
    FOR line IN EXECUTE 'EXPLAIN (COSTS off) ' || statement LOOP
        IF line ~ 'Scan' THEN RETURN NEXT regexp_replace(line, '^[ >-]*(.*?) r(_\d)?$', '\1'); END IF;
    END LOOP;
END $$;
SELECT t.reads($$SELECT state FROM idempotency_keys WHERE scope = 's' AND operation = 'pay:v1' AND request_key = 'done'$$);
