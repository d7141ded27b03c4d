-- The attempt functions reject invalid arguments with an error that names the argument, and change nothing.
\i tests/regress/helpers/start.psql
\i tests/regress/helpers/attempts.psql
\pset null '(null)'
SELECT state FROM begin_attempt('s', 'charge:v1', 'k', '{}', '1 hour', :a);
SELECT state FROM begin_attempt('s', 'charge:v1', 'unknown', '{}', :now, :a);
SELECT state FROM begin_attempt('s', 'charge:v1', 'unknown', '{}');
CREATE TABLE before AS SELECT * FROM idempotency_record;
CREATE TABLE bad (n serial, call text);
INSERT INTO bad (call) SELECT format($$begin_attempt('s', 'charge:v1', 'new', '{}', %L)$$, l) FROM unnest('{0,-1 second,30 days 1 microsecond,2 months,-1 month}'::text[]) AS l;
INSERT INTO bad (call) SELECT format($$renew_attempt('s', 'charge:v1', 'k', 'aaaaaaaa-0000-4000-8000-000000000000', %L)$$, l) FROM unnest('{0,-1 second,31 days}'::text[]) AS l;
INSERT INTO bad (call) VALUES
    ($$claim_stale_attempts(1, lease => '0')$$), ($$claim_stale_attempts(0)$$), ($$claim_stale_attempts(-1)$$), ($$claim_stale_attempts(10001)$$),
    ($$claim_stale_attempts(NULL)$$), ($$claim_stale_attempts(1, 'debit:v1')$$), ($$claim_stale_attempts(1, 'charge')$$),
    ($$begin_attempt(NULL, 'charge:v1', 'new', '{}')$$), ($$begin_attempt(' ', 'charge:v1', 'new', '{}')$$), ($$begin_attempt('s', 'charge', 'new', '{}')$$),
    ($$begin_attempt('s', 'charge:v1', NULL, '{}')$$), ($$begin_attempt('s', 'charge:v1', '', '{}')$$), ($$begin_attempt('s', 'charge:v1', repeat('k', 256), '{}')$$),
    ($$begin_attempt('s', 'charge:v1', 'new', NULL)$$), ($$begin_attempt('s', 'charge:v1', 'new', '{}', wait_timeout => '-1 second')$$),
    ($$begin_attempt('1', 'debit:v1', 'new', '{}')$$), ($$begin_attempt('s', 'consume:v1', 'new', '{}')$$), ($$begin_attempt('s', 'accept:v1', 'new', '{}')$$),
    ($$find_attempt('1', 'debit:v1', 'new')$$), ($$find_attempt('s', 'charge:v1', NULL)$$), ($$renew_attempt('s', 'charge:v1', 'k', NULL)$$),
    ($$checkpoint_attempt('s', 'charge:v1', 'k', 'aaaaaaaa-0000-4000-8000-000000000000', NULL)$$),
    ($$checkpoint_attempt('s', 'charge:v1', 'k', 'aaaaaaaa-0000-4000-8000-000000000000', '')$$),
    ($$checkpoint_attempt('s', 'charge:v1', 'k', 'aaaaaaaa-0000-4000-8000-000000000000', repeat('p', 256))$$),
    ($$complete_attempt('s', 'charge:v1', 'k', NULL, '{}')$$),
    ($$complete_attempt('s', 'charge:v1', 'k', 'aaaaaaaa-0000-4000-8000-000000000000', NULL)$$),
    ($$complete_attempt('s', 'charge:v1', 'k', 'aaaaaaaa-0000-4000-8000-000000000000', '{}', 99)$$),
    ($$complete_attempt('s', 'charge:v1', 'k', 'aaaaaaaa-0000-4000-8000-000000000000', '{}', NULL)$$),
    ($$refuse_attempt('s', 'charge:v1', 'k', 'aaaaaaaa-0000-4000-8000-000000000000', '{}', 600)$$),
    ($$mark_attempt_unknown('s', 'charge:v1', 'k', 'aaaaaaaa-0000-4000-8000-000000000000', ' ')$$),
    ($$release_attempt('s', 'charge:v1', 'k', 'aaaaaaaa-0000-4000-8000-000000000000', repeat('n', 8193))$$),
    ($$reconcile_attempt('s', 'charge:v1', 'unknown', NULL, 'note')$$), ($$reconcile_attempt('s', 'charge:v1', 'unknown', 'done', 'note')$$),
    ($$reconcile_attempt('s', 'charge:v1', 'unknown', 'COMPLETED', 'note')$$), ($$reconcile_attempt('s', 'charge:v1', 'unknown', 'completed', NULL)$$),
    ($$reconcile_attempt('s', 'charge:v1', 'unknown', 'completed', '')$$), ($$reconcile_attempt('s', 'charge:v1', 'unknown', 'retry', 'note', '{}')$$),
    ($$reconcile_attempt('s', 'charge:v1', 'unknown', 'retry', 'note', http_status => 200)$$), ($$reconcile_attempt('s', 'charge:v1', 'unknown', 'completed', 'note', http_status => 1000)$$),
    ($$reconcile_attempt('s', 'charge:v1', 'unknown', 'completed', 'note', new_provider_key => true)$$);
SELECT left(replace(call, 'aaaaaaaa-0000-4000-8000-000000000000', 'a'), 100) AS call, a.result, a.code, a.reason, a.message
  FROM bad, t.attempt('SELECT * FROM ' || call) AS a ORDER BY n;
-- An infinite lease is rejected: as too long on PostgreSQL 17 and later, and as an invalid interval before that.
SELECT a.code ~ '^22' AS refused FROM t.attempt($$SELECT begin_attempt('s', 'charge:v1', 'new', '{}', 'infinity')$$) AS a;
SELECT count(*) AS hints FROM bad, t.attempt('SELECT * FROM ' || call) AS a WHERE a.hint <> '';
-- A contract's lease must also be greater than zero and at most 30 days.
SELECT a.code, a.message, a.hint FROM t.attempt($$SELECT configure_operation('long:v1', '{"lease": "31 days"}')$$) AS a;
SELECT a.code, a.message FROM t.attempt($$SELECT configure_operation('long:v1', '{"lease": "0"}')$$) AS a;
SELECT configure_operation('long:v1', '{"lease": "30 days"}');
SELECT lease_until - clock_timestamp() > interval '29 days' AS a_month FROM begin_attempt('s', 'long:v1', 'k', '{}');
DELETE FROM idempotency_record WHERE operation = 'long:v1';

SELECT count(*) AS as_before FROM before JOIN idempotency_record AS r USING (scope, operation, request_key) WHERE r = before;
SELECT count(*) FROM idempotency_record;

-- The contract's limits on the sizes of keys, requests and responses apply to attempts.
SELECT configure_operation('small:v1', '{"max_request_bytes": 100, "max_response_bytes": 150, "max_key_bytes": 3}');
SELECT state FROM begin_attempt('s', 'small:v1', 'k', '{}', token => :a);
SELECT n, o.state, o.code, o.reason, o.message FROM (VALUES
    (1, $$SELECT * FROM begin_attempt('s', 'small:v1', 'n', to_jsonb(repeat('x', 200)))$$),
    (2, $$SELECT * FROM begin_attempt('s', 'small:v1', 'long', '{}')$$),
    (3, $$SELECT * FROM checkpoint_attempt('s', 'small:v1', 'k', 'aaaaaaaa-0000-4000-8000-000000000000', 'p', to_jsonb(repeat('x', 200)))$$),
    (4, $$SELECT * FROM complete_attempt('s', 'small:v1', 'k', 'aaaaaaaa-0000-4000-8000-000000000000', to_jsonb(repeat('x', 200)))$$),
    (5, $$SELECT * FROM complete_attempt('s', 'small:v1', 'k', 'aaaaaaaa-0000-4000-8000-000000000000', '1')$$)) AS v (n, statement),
    t.tell(statement) AS o ORDER BY n;
SET idempotency.unknown_operations = refuse;
SELECT t.short($$SELECT * FROM begin_attempt('s', 'mistyped:v1', 'k', '{}')$$);
RESET idempotency.unknown_operations;

DROP EXTENSION idempotency CASCADE;
