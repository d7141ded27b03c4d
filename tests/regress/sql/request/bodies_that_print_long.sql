-- Every stored value must be printable again. A small jsonb value can have a huge text form, or be nested too deeply to
-- parse, so both are limited.
\i tests/regress/helpers/start.psql
\i tests/regress/helpers/effects.psql
\pset null '(null)'
INSERT INTO account VALUES (1, 1000);
CREATE FUNCTION echo(request jsonb) RETURNS jsonb LANGUAGE plpgsql AS $$
BEGIN
    PERFORM pay('{"amount": 1}');
    RETURN request;
END $$;
-- A number with a large exponent is stored in a few bytes, but printed with all of its digits.
CREATE FUNCTION numbers(count int, number text DEFAULT '1e131071') RETURNS jsonb LANGUAGE sql AS $$
    SELECT jsonb_agg((SELECT number::jsonb)) FROM generate_series(1, count)
$$;
CREATE FUNCTION nest(a int, b int) RETURNS jsonb LANGUAGE sql AS $$
    SELECT jsonb_set((repeat('[', a + 1) || repeat(']', a + 1))::jsonb, array_fill('0'::text, ARRAY[a]), (repeat('{"a":', b) || '1' || repeat('}', b))::jsonb)
$$;
-- An oversized request is rejected before the effect runs. An oversized response rolls the effect back.
CREATE TABLE body (n int GENERATED ALWAYS AS IDENTITY, what text, sql text);
INSERT INTO body (what, sql) VALUES
    ('fits', 'numbers(100)'), ('more text than there can be', 'numbers(9000)'), ('more than is allowed', 'numbers(128)'),
    ('just not more', 'numbers(127)'), ('behind the point', $$numbers(2000, '1e-16383')$$), ('both', $$numbers(120, '-1e131071') || numbers(1, '1.5')$$),
    ('escapes', $$to_jsonb(repeat(e'\u0001', 2796201))$$), ('just not more escapes', $$to_jsonb(repeat(e'\u0001', 2796200))$$),
    ('deep', 'nest(2500, 2500)'), ('too deep', 'nest(2501, 2500)'), ('much too deep', 'nest(4000, 4000)');
SELECT n, what, r.state AS request, r.code, r.reason, r.message FROM body,
    t.outcome(format($$SELECT * FROM run_sql_once('s', 'request:v1', %L, %s, 'SELECT echo(''1'')')$$, n, sql)) AS r ORDER BY n;
SELECT n, what, r.state AS reply, r.code, r.reason, r.message FROM body,
    t.outcome(format($$SELECT * FROM run_sql_once('s', 'reply:v1', %L, '{}', %L)$$, n, format('SELECT echo(%s)', sql))) AS r ORDER BY n;
-- Every stored body can be printed, and the rejected calls left no payments.
SELECT operation, count(*), max(length(request::text)) AS longest_request, max(length(response::text)) AS longest_reply FROM idempotency_record GROUP BY operation ORDER BY 1;
SELECT count(*) FROM payment;
SELECT n, what, r.state, r.replayed, length(r.response::text) AS length FROM body, run_sql_once('s', 'reply:v1', n::text, '{}', 'SELECT 1') AS r
 WHERE EXISTS (SELECT FROM idempotency_record WHERE operation = 'reply:v1' AND request_key = n::text) ORDER BY n;
SELECT n, what, f.state, length(f.response::text) AS length FROM body, find_request('s', 'reply:v1', n::text) AS f ORDER BY n;
-- reserve_request(), complete_request() and refuse_request() apply the same limits, and give a hint.
BEGIN;
SELECT a.code, a.message, a.hint FROM t.attempt($$SELECT reserve_request('s', 'r:v1', 'k', numbers(200))$$) AS a;
SELECT state FROM reserve_request('s', 'r:v1', 'k', '{}');
SELECT a.code, a.message, a.hint FROM t.attempt($$SELECT complete_request('s', 'r:v1', 'k', numbers(200))$$) AS a;
SELECT a.code, a.message, a.hint FROM t.attempt($$SELECT refuse_request('s', 'r:v1', 'k', nest(5000, 1))$$) AS a;
SELECT state FROM complete_request('s', 'r:v1', 'k', numbers(2));
COMMIT;
-- Messages have the default limits. An oversized redelivery is still compared, and reported as a mismatch.
SELECT a.code, a.reason, a.message, a.hint FROM unnest(ARRAY['numbers(200)', 'nest(5000, 1)', 'jsonb_agg(md5(n::text)) FROM generate_series(1, 500000) AS n']) AS sql,
    t.attempt(format('SELECT consume_once(''s'', ''00000000-0000-0000-0000-000000000001'', 1, 5, (SELECT %s))', sql)) AS a;
SELECT * FROM t.store();
SELECT consume_once('s', '00000000-0000-0000-0000-000000000001', 1, 5, numbers(2));
SELECT consume_once('s', '00000000-0000-0000-0000-000000000001', 1, 5, numbers(2));
SELECT a.code, a.detail FROM t.attempt($$SELECT consume_once('s', '00000000-0000-0000-0000-000000000001', 1, 5, numbers(9000))$$) AS a;
-- The contract's limit also applies to the text form, exactly to the byte.
SELECT configure_operation('small:v1', '{"max_request_bytes": 1000, "max_response_bytes": 1000}');
SELECT digits, a.result, a.code, a.message FROM unnest('{990,998,999,1000,1001,5000}'::int[]) AS digits,
    t.attempt(format($$SELECT (run_sql_once('s', 'small:v1', %L, ('{"n": 1e' || %s || '}')::jsonb, 'SELECT 1')).state$$, digits, digits - 8)) AS a;
SELECT char, n, octet_length(to_jsonb(repeat(char, n))::text) AS text, a.result, a.code, a.message FROM (VALUES ('"', 499), ('"', 500), (e'\n', 499), (e'\n', 500), (e'\u001f', 166), (e'\u001f', 167), (e'\u007f', 988), ('/', 988), ('é', 494)) AS v (char, n),
    t.attempt(format($$SELECT (run_sql_once('s', 'small:v1', %L, '{}', %L)).state$$, char || n, format('SELECT to_jsonb(repeat(%L, %s))', char, n))) AS a;
-- Requests with huge exponents are compared by value, also when only a digest is stored.
SELECT configure_operation('digest:v1', '{"keep_request": "digest", "ignored_paths": ["/none"], "max_request_bytes": 200000000}');
SELECT configure_operation('redacted:v1', '{"keep_response": "redacted", "redacted_response_paths": ["/0"]}');
SELECT state, replayed FROM run_sql_once('s', 'digest:v1', 'k', numbers(4), 'SELECT 1');
SELECT sql, a.result, a.code, a.message FROM unnest(ARRAY['numbers(4)', 'numbers(5)', $$numbers(4, '10e131070')$$, $$numbers(4, '1e131070')$$, $$numbers(3) || '[1e131071]'$$,
        -- These exceed the largest limit that a contract can set.
        'numbers(9000)', $$jsonb_build_object('none', numbers(1600))$$]) AS sql,
    t.attempt(format($$SELECT (run_sql_once('s', 'digest:v1', 'k', %s, 'SELECT 1')).replayed$$, sql)) AS a;
-- The digest covers every digit of a number's plain text form.
CREATE FUNCTION part(kind text, content text) RETURNS bytea LANGUAGE sql AS $$ SELECT kind::bytea || int8send(length(content)) || content::bytea $$;
SELECT count(r.state) FROM unnest('{1,0,1.50,1e60,1e64,1e65,-25e70,1e-60,1e-66,-25e-300,1e131071,1e-16383,123456789e1000,1.5e100,1e1024,-1e-1025}'::text[]) AS number,
       run_sql_once('s', 'digest:v1', number, number::jsonb, 'SELECT 1') AS r;
SELECT request_key AS number, comparison ->> 'digest' = encode(sha256(part('i', 's') || part('i', 'digest:v1') || part('i', request_key)
       || part('n', trim_scale(request_key::numeric)::text)), 'hex') AS digest_is_over_all
  FROM idempotency_record WHERE operation = 'digest:v1' AND request_key <> 'k' ORDER BY request_key;
SELECT state FROM run_sql_once('s', 'redacted:v1', 'k', '{}', 'SELECT numbers(50)');
SELECT state, replayed, response = jsonb_set(numbers(50), '{0}', '"[redacted]"') AS same FROM run_sql_once('s', 'redacted:v1', 'k', '{}', 'SELECT 1');

-- A size limit above 200 MiB, and default_values above 1 MiB of text, are rejected.
SELECT setting, value, a.code, a.message, a.hint FROM (VALUES
    (1, 'max_request_bytes', '209715200'), (2, 'max_request_bytes', '209715201'), (3, 'max_response_bytes', '2147483647'),
    (4, 'default_values', $$jsonb_build_object('a', repeat('x', 1048567))$$), (5, 'default_values', $$jsonb_build_object('a', repeat('x', 1048568))$$),
    (6, 'default_values', $$jsonb_build_object('a', numbers(8))$$)) AS s (n, setting, value),
    t.attempt(format($$SELECT configure_operation('limits:v%s', jsonb_build_object(%L, %s))$$, n, setting, value)) AS a ORDER BY n;

-- The first caller receives a refusal's message, DETAIL and HINT in full. The stored copies are truncated to a limit.
SELECT configure_operation('refuse:v1', '{"save_refusals": true, "max_response_bytes": 20000}');
SELECT configure_operation('tight:v1', '{"save_refusals": true, "max_response_bytes": 1}');
CREATE FUNCTION refuse(request jsonb) RETURNS jsonb LANGUAGE plpgsql AS $$
BEGIN
    RAISE EXCEPTION USING MESSAGE = repeat('é', (request ->> 0)::int), DETAIL = repeat('d', (request ->> 1)::int), HINT = repeat('h', (request ->> 2)::int);
END $$;
CREATE FUNCTION told(text) RETURNS text LANGUAGE sql AS $$ SELECT octet_length($1) || ' ' || right($1, 13) $$;
SELECT n, operation, request, first.state, told(first.message) AS message, told(first.detail) AS detail, told(first.hint) AS hint
  FROM (VALUES (1, '[10, 20, 30]'::jsonb), (2, '[10000, 0, 1]'), (3, '[10001, 1, 1]'), (4, '[1, 1000000, 5]'), (5, '[4000, 193, 1]'), (6, '[4000, 192, 0]')) AS v (n, request),
       unnest('{refuse:v1,tight:v1}'::text[]) AS operation, run_once('s', operation, n::text, request, 'refuse(jsonb)') AS first ORDER BY n, operation;
SELECT n, operation, request, again.state, again.replayed, told(again.message) AS message, told(again.detail) AS detail, told(again.hint) AS hint
  FROM (VALUES (1, '[10, 20, 30]'::jsonb), (2, '[10000, 0, 1]'), (3, '[10001, 1, 1]'), (4, '[1, 1000000, 5]'), (5, '[4000, 193, 1]'), (6, '[4000, 192, 0]')) AS v (n, request),
       unnest('{refuse:v1,tight:v1}'::text[]) AS operation, run_once('s', operation, n::text, request, 'refuse(jsonb)') AS again ORDER BY n, operation;
