-- What is stored under a contract. A whole body keeps its exact digits. If responses are not stored whole, a refusal
-- keeps only its SQLSTATE. An attempt's owner receives the full request, even if the stored one is redacted.
\i tests/regress/helpers/start.psql
\pset null '-'
SELECT configure_operation('ignoring:v1', '{"ignored_paths": ["/trace"]}'),
       configure_operation('secret:v1', '{"keep_request": "redacted", "redacted_request_paths": ["/card"], "keep_response": "digest",
                           "save_refusals": true, "refusal_sqlstates": ["23514", "P0001"], "repeatable": true}');
CREATE FUNCTION echo(jsonb) RETURNS jsonb LANGUAGE sql AS 'SELECT $1';
SELECT state, response FROM run_once('s', 'ignoring:v1', 'k', '{"total": 12.50, "trace": 1}', 'echo(jsonb)');
SELECT state, response FROM run_once('s', 'ignoring:v1', 'k', '{"total": 12.5, "trace": 2}', 'echo(jsonb)');
SELECT request, response FROM idempotency_record;

CREATE TABLE payment (card text CHECK (length(card) < 10));
CREATE FUNCTION pay(request jsonb) RETURNS jsonb LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO payment VALUES (request->>'card');
    RAISE EXCEPTION 'card % declined', request->>'card' USING HINT = 'not ' || (request->>'card');
END $$;
SELECT k, state, replayed, sqlstate, message, detail, hint FROM unnest('{4111111111,4111}'::text[]) AS k,
       run_once('s', 'secret:v1', k, jsonb_build_object('card', k), 'pay(jsonb)');
SELECT k, state, replayed, sqlstate, message, detail, hint FROM unnest('{4111111111,4111}'::text[]) AS k,
       run_once('s', 'secret:v1', k, jsonb_build_object('card', k), 'pay(jsonb)');
SELECT request, response, sqlstate, message, detail, hint FROM idempotency_record WHERE operation = 'secret:v1' ORDER BY request_key;

SELECT state, request FROM begin_attempt('s', 'secret:v1', 'a', '{"card": "4111"}', lease => '1 microsecond');
SELECT state, request FROM begin_attempt('s', 'secret:v1', 'a', '{"card": "4111"}');
SELECT request FROM idempotency_record WHERE request_key = 'a';

-- keep_request has no effect on a refusal's texts, and keep_response has none on the request.
SELECT configure_operation('no-request:v1', '{"keep_request": "nothing", "save_refusals": true}'),
       configure_operation('no-response:v1', '{"keep_response": "nothing", "save_refusals": true}');
SELECT o, state FROM unnest('{no-request:v1,no-response:v1}'::text[]) AS o, run_once('s', o, 'k', '{"card": "4111"}', 'pay(jsonb)');
SELECT operation, request, message FROM idempotency_record WHERE operation LIKE 'no-%' ORDER BY operation;

-- A worker's retry of complete_attempt() is compared under keep_response, whatever keep_request is.
SELECT configure_operation('token:v1', '{"keep_request": "digest", "keep_response": "redacted", "redacted_response_paths": ["/token"]}');
SELECT state FROM begin_attempt('s', 'token:v1', 'k', '1', token => md5('')::uuid);
SELECT replayed FROM complete_attempt('s', 'token:v1', 'k', md5('')::uuid, '{"token": 1}');
SELECT replayed FROM complete_attempt('s', 'token:v1', 'k', md5('')::uuid, '{"token": 1}');

-- If the stored request was set to NULL by hand, a different request is still a mismatch.
UPDATE idempotency_record SET request = NULL WHERE operation = 'ignoring:v1';
SELECT a.code, a.reason FROM t.attempt($$SELECT run_once('s', 'ignoring:v1', 'k', '{"total": 99}', 'echo(jsonb)')$$) AS a;
UPDATE idempotency_record SET comparison = NULL WHERE operation = 'ignoring:v1';
SELECT a.code, a.reason FROM t.attempt($$SELECT run_once('s', 'ignoring:v1', 'k', '{"total": 99}', 'echo(jsonb)')$$) AS a;

-- ANALYZE collects no statistics on requests, responses, error texts or recovery data.
ANALYZE idempotency_record;
SELECT attname FROM pg_stats WHERE tablename = 'idempotency_record' AND attname IN ('request', 'response', 'message', 'detail', 'hint', 'recovery_data');
