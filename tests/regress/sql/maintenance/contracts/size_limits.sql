-- Size limits: an oversized key or request is rejected before the effect runs, and stores nothing.
\i tests/regress/helpers/start.psql
\i tests/regress/helpers/effects.psql
\pset null '(null)'
SELECT configure_operation('small:v1', '{"max_key_bytes": 5, "max_request_bytes": 40, "max_response_bytes": 45}');
SELECT n, o.state, o.code, o.reason, o.message FROM (VALUES
    (1, '12345', '{"amount": 1}'::jsonb), (2, '123456', '{"amount": 1}'), (3, 'äöx', '{"amount": 1}'), (4, 'äöü', '{"amount": 1}'),
    (5, repeat('k', 300), '{"amount": 1}'), (6, 'k6', '{"amount": 1, "note": "a longer request"}'),
    (7, 'k7', '{"amount": 1, "reply": "0123456789012"}'), (8, 'k8', jsonb_build_object('reply', repeat('x', 1000000)))) AS v (n, key, request),
    t.outcome(format('SELECT * FROM run_once(''s'', ''small:v1'', %L, %L, ''pay(jsonb)'')', key, request)) AS o ORDER BY n;
SELECT count(*) AS payments FROM payment;
SELECT count(*) FROM idempotency_record;
-- With both run_once() and run_sql_once(), an oversized response rolls back the effect and leaves the key free.
CREATE FUNCTION pay_and_talk(request jsonb) RETURNS jsonb LANGUAGE plpgsql AS $$
BEGIN
    PERFORM pay(request);
    RETURN to_jsonb(repeat('x', (request ->> 'amount')::int));
END $$;
SELECT o.state, o.code, o.reason, o.message FROM t.outcome($$SELECT * FROM run_once('s', 'small:v1', 'long', '{"amount": 100}', 'pay_and_talk(jsonb)')$$) AS o;
SELECT o.state, o.code, o.reason, o.message FROM t.outcome($$SELECT * FROM run_sql_once('s', 'small:v1', 'long', '{"amount": 100}', 'SELECT pay_and_talk($1)')$$) AS o;
SELECT count(*) AS payments FROM payment;
SELECT count(*) FROM find_request('s', 'small:v1', 'long');
SELECT state, replayed, response FROM run_once('s', 'small:v1', 'long', '{"amount": 10}', 'pay_and_talk(jsonb)');
-- That error is not stored as a refusal, even if refusal_sqlstates lists its SQLSTATE. complete_request() and
-- refuse_request() also reject an oversized response.
SELECT configure_operation('small:v1', '{"save_refusals": true, "refusal_sqlstates": ["P0001", "22023"]}');
SELECT o.state, o.code, o.reason, o.message FROM t.outcome($$SELECT * FROM run_once('s', 'small:v1', 'long2', '{"amount": 100}', 'pay_and_talk(jsonb)')$$) AS o;
SELECT count(*) FROM find_request('s', 'small:v1', 'long2');
SELECT count(*) AS payments FROM payment;
BEGIN;
SELECT state FROM reserve_request('s', 'small:v1', 'open', '{}');
SAVEPOINT s;
SELECT o.code, o.reason, o.message FROM t.outcome(format($$SELECT * FROM complete_request(%L)$$, to_jsonb(repeat('x', 100)))) AS o;
SELECT o.code, o.reason, o.message FROM t.outcome(format($$SELECT * FROM refuse_request('s', 'small:v1', 'open', %L)$$, to_jsonb(repeat('x', 100)))) AS o;
-- The reservation is still open, and can be completed with a smaller response.
SELECT state FROM complete_request('"short"');
COMMIT;
-- The "$http_status" member of an effect's result does not count toward the limit.
CREATE FUNCTION status(request jsonb) RETURNS jsonb LANGUAGE sql AS $$ SELECT '{"$http_status": 201, "a": 1}'::jsonb $$;
SELECT o.state, o.http_status FROM t.outcome($$SELECT * FROM run_once('s', 'small:v1', 'st', '{}', 'status(jsonb)')$$) AS o;
-- By default, a key is limited to 255 bytes, and a request or response to 16 MiB.
SELECT n, o.state, o.code, o.reason, o.message FROM (VALUES (1, 255), (2, 256), (3, 10000)) AS v (n, length),
    t.outcome(format('SELECT * FROM run_once(''s'', ''pay:v1'', %L, ''{}'', ''pay(jsonb)'')', repeat('k', length))) AS o ORDER BY n;
-- A scope, operation and key that all have the maximum length fit into the index together.
SELECT configure_operation(repeat('o', 252) || ':v1', '{"max_key_bytes": 1024}');
SELECT o.state, o.code FROM t.outcome(format('SELECT * FROM run_once(%L, %L, %L, ''{}'', ''pay(jsonb)'')',
    (SELECT string_agg(md5(n::text), '') FROM generate_series(1, 7) AS n) || repeat('s', 31), repeat('o', 252) || ':v1',
    (SELECT string_agg(md5(n::text), '') FROM generate_series(1, 32) AS n))) AS o;
CREATE TABLE body AS SELECT megabytes, (SELECT jsonb_agg(md5(n::text)) FROM generate_series(1, (megabytes * 1024 * 1024 / 36)::int) AS n) AS value
  FROM unnest('{10,17}'::numeric[]) AS megabytes;
CREATE FUNCTION body(numeric) RETURNS jsonb LANGUAGE sql AS $$ SELECT value FROM body WHERE megabytes = $1 $$;
CREATE FUNCTION big(request jsonb) RETURNS jsonb LANGUAGE plpgsql AS $$
BEGIN
    PERFORM pay(request);
    RETURN body((request ->> 'amount')::numeric);
END $$;
-- A 10 MB response is stored and replayed intact. A 17 MB response is rejected, and its effect is rolled back.
SELECT o.state, o.replayed, o.response = body(10) AS right_reply, pg_column_size(o.response) > 10000000 AS ten_megabytes
  FROM run_once('s', 'big:v1', '10', '{"amount": 10}', 'big(jsonb)') AS o;
SELECT o.state, o.replayed, o.response = body(10) AS right_reply FROM run_once('s', 'big:v1', '10', '{"amount": 10}', 'big(jsonb)') AS o;
SELECT o.state, o.response = body(10) AS right_reply FROM find_request('s', 'big:v1', '10') AS o;
SELECT o.state, o.code, o.reason, regexp_replace(o.message, '\d{8,}', '(n)') AS message
  FROM t.outcome($$SELECT * FROM run_once('s', 'big:v1', '17', '{"amount": 17}', 'big(jsonb)')$$) AS o;
SELECT count(*) FROM payment WHERE amount = 17;
-- A 10 MB request replays, and a mismatch names the one element that differs. A 17 MB request is rejected.
BEGIN;
SELECT state FROM reserve_request('s', 'big:v1', 'request', body(10));
SELECT state FROM complete_request('{}');
COMMIT;
SELECT state, replayed FROM reserve_request('s', 'big:v1', 'request', body(10));
SELECT a.code, a.detail FROM t.attempt($$SELECT reserve_request('s', 'big:v1', 'request', jsonb_set(body(10), '{1000}', '0'))$$) AS a;
SELECT a.code, a.reason, regexp_replace(a.message, '\d{8,}', '(n)') AS message FROM t.attempt($$SELECT reserve_request('s', 'big:v1', 'too big', body(17))$$) AS a;
SELECT configure_operation('digest:v1', '{"keep_request": "digest", "keep_response": "digest", "max_response_bytes": 100000000}');
SELECT o.state, o.replayed, o.response = body(17) AS right_reply FROM run_once('s', 'digest:v1', '17', '{"amount": 17}', 'big(jsonb)') AS o;
SELECT o.state, o.replayed, length(o.response ->> 'sha256') AS digest FROM run_once('s', 'digest:v1', '17', '{"amount": 17}', 'big(jsonb)') AS o;
