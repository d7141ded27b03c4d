-- With key_required => false, a call with a null key runs its effect every time and stores no record.
\i tests/regress/helpers/start.psql
\i tests/regress/helpers/effects.psql
\pset null '(null)'
SELECT o.code, o.reason, o.message FROM t.outcome($$SELECT * FROM run_once('s', 'pay:v1', NULL, '{"amount": 1}', 'pay(jsonb)')$$) AS o;
SELECT configure_operation('pay:v1', '{"key_required": false}');
SELECT state, replayed, response, http_status, created_at IS NULL AS no_creation, completed_at IS NOT NULL AS completed
  FROM run_once('s', 'pay:v1', NULL, '{"amount": 1}', 'pay(jsonb)', 201);
SELECT state, replayed, response, http_status FROM run_once('s', 'pay:v1', NULL, '{"amount": 1}', 'pay(jsonb)');
SELECT state, replayed, response FROM run_sql_once('s', 'pay:v1', NULL, '{"amount": 1}', 'SELECT pay($1)');
SELECT count(*) AS payments FROM payment;
SELECT count(*) FROM idempotency_record;
-- A call with a key replays as usual, and an empty key is still rejected.
SELECT state, replayed FROM run_once('s', 'pay:v1', 'k', '{"amount": 1}', 'pay(jsonb)');
SELECT state, replayed FROM run_once('s', 'pay:v1', 'k', '{"amount": 1}', 'pay(jsonb)');
SELECT o.code, o.reason, o.message FROM t.outcome($$SELECT * FROM run_once('s', 'pay:v1', '', '{"amount": 1}', 'pay(jsonb)')$$) AS o;
-- Without a key, the other arguments and the size limits are still checked, and an effect's error is still raised.
SELECT configure_operation('pay:v1', '{"max_request_bytes": 60, "max_response_bytes": 20}');
SELECT n, o.code, o.reason, o.message FROM (VALUES
    (1, $$SELECT * FROM run_once(NULL, 'pay:v1', NULL, '{}', 'pay(jsonb)')$$),
    (2, $$SELECT * FROM run_once(' ', 'pay:v1', NULL, '{}', 'pay(jsonb)')$$),
    (3, $$SELECT * FROM run_once('s', 'pay:v1', NULL, NULL, 'pay(jsonb)')$$),
    (4, $$SELECT * FROM run_once('s', 'pay:v1', NULL, '{}', NULL)$$),
    (5, $$SELECT * FROM run_once('s', 'pay:v1', NULL, '{"note": "a request that is much longer than is allowed"}', 'pay(jsonb)')$$),
    (6, $$SELECT * FROM run_once('s', 'pay:v1', NULL, '{"reply": "a reply that is too long"}', 'pay(jsonb)')$$),
    (7, $$SELECT * FROM run_once('s', 'pay:v1', NULL, '{}', 'pay(jsonb)', 99)$$),
    (8, $$SELECT * FROM run_once('s', 'pay:v1', NULL, '{}', 'lower(text)')$$),
    (9, $$SELECT * FROM run_once('s', 'pay:v1', NULL, '{"raise": "P0001"}', 'pay(jsonb)')$$)) AS v (n, statement),
    t.outcome(statement) AS o ORDER BY n;
SELECT count(*) AS payments FROM payment;
-- With save_refusals, a refusal rolls back the effect and is returned, but is not stored.
SELECT configure_operation('pay:v1', '{"save_refusals": true, "max_request_bytes": null, "max_response_bytes": null}');
SELECT state, replayed, sqlstate, message FROM run_once('s', 'pay:v1', NULL, '{"raise": "P0001"}', 'pay(jsonb)');
SELECT state, replayed, sqlstate, message FROM run_once('s', 'pay:v1', NULL, '{"raise": "P0001"}', 'pay(jsonb)');
SELECT count(*) AS payments FROM payment;
SELECT count(*) FROM idempotency_record;
-- Functions that operate on a record still reject a null key.
SELECT n, o.code, o.reason, o.message FROM (VALUES
    (1, $$SELECT * FROM reserve_request('s', 'pay:v1', NULL, '{}')$$),
    (2, $$SELECT * FROM complete_request('s', 'pay:v1', NULL, '{}')$$),
    (3, $$SELECT * FROM refuse_request('s', 'pay:v1', NULL, '{}')$$),
    (4, $$SELECT * FROM find_request('s', 'pay:v1', NULL)$$),
    (5, $$SELECT * FROM abandon_request('s', 'pay:v1', NULL)$$)) AS v (n, statement),
    t.outcome(statement) AS o ORDER BY n;
-- In an effect without a key, current_request() returns the enclosing request, or no row if there is none.
SELECT response FROM run_sql_once('s', 'pay:v1', NULL, '{}', 'SELECT count(*) FROM current_request()');
SELECT response FROM run_sql_once('s', 'order:v1', 'outer', '{}',
    $$SELECT response FROM run_sql_once('s', 'pay:v1', NULL, '{}', 'SELECT request_key FROM current_request()')$$);
