-- import_requests() moves an application's own table of keys into the extension, while calls continue.
\i tests/regress/helpers/start.psql
\i tests/regress/helpers/effects.psql
\pset null '(null)'

CREATE TABLE old_key (tenant text, key text, params json, response jsonb, status int, created_at timestamptz);
INSERT INTO old_key VALUES
    ('shop', 'a', '{"amount": 1}', '{"paid": 1}', 201, '2025-01-01 00:00Z'),
    ('shop', 'b', '{"amount": 2}', '{"error": "declined"}', 402, '2025-01-02 00:00Z'),
    ('shop', 'c', NULL, '{"paid": 3}', NULL, '2025-01-03 00:00Z'),
    ('desk', 'a', '{"amount": 4}', 'null', 200, '2025-01-04 00:00Z'),
    ('shop', 'open', '{"amount": 5}', NULL, NULL, '2025-01-05 00:00Z');
SELECT 'SELECT tenant, key, params, response, status, created_at FROM old_key' AS query \gset

-- find_request_import_conflicts() reports problems without writing. The import skips rows that have no response.
SELECT * FROM find_request_import_conflicts('pay:v1', :'query');
SELECT count(*) FROM idempotency_record;
SELECT import_requests('pay:v1', :'query');
SELECT scope, request_key, state, request, response, http_status, comparison, created_at AT TIME ZONE 'UTC' AS created_at, completed_at = created_at AS completed
  FROM idempotency_record ORDER BY 1, 2;
SELECT import_requests('pay:v1', :'query');
-- Retries replay the imported response. The request is compared only if one was imported.
SELECT state, replayed, response, http_status FROM run_once('shop', 'pay:v1', 'a', '{"amount": 1.0}', 'pay(jsonb)');
SELECT state, replayed, response, http_status FROM run_once('shop', 'pay:v1', 'b', '{"amount": 2}', 'pay(jsonb)');
SELECT state, replayed, response, http_status FROM run_once('shop', 'pay:v1', 'c', '{"amount": 99}', 'pay(jsonb)');
SELECT o.code, o.reason FROM t.outcome($$SELECT * FROM run_once('shop', 'pay:v1', 'a', '{"amount": 2}', 'pay(jsonb)')$$) AS o;
SELECT state, replayed FROM run_once('shop', 'pay:v1', 'open', '{"amount": 5}', 'pay(jsonb)');
SELECT count(*) AS payments FROM payment;
-- A later import skips keys that already have a record, even if the source has a different response.
UPDATE old_key SET response = '{"paid": "elsewhere"}' WHERE key = 'open';
SELECT import_requests('pay:v1', :'query');
SELECT response FROM find_request('shop', 'pay:v1', 'open');

-- If any row has a conflict, no row is imported.
INSERT INTO old_key VALUES
    ('shop', 'good', '1', '1', 200, '2025-01-01 00:00Z'),
    ('shop', 'twice', '1', '1', 200, '2025-01-01 00:00Z'), ('shop', 'twice', '2', '2', 200, '2025-01-01 00:00Z'),
    (NULL, 'no scope', '1', '1', 200, '2025-01-01 00:00Z'), (' ', 'blank scope', '1', '1', 200, '2025-01-01 00:00Z'),
    ('shop', NULL, '1', '1', 200, '2025-01-01 00:00Z'), ('shop', '', '1', '1', 200, '2025-01-01 00:00Z'),
    ('shop', 'status', '1', '1', 700, '2025-01-01 00:00Z'), ('shop', 'no time', '1', '1', 200, NULL),
    ('shop', 'later', '1', '1', 200, 'infinity'), ('shop', 'long ' || repeat('x', 256), '1', '1', 200, '2025-01-01 00:00Z'),
    ('shop', 'deep', '1', (repeat('[', 5001) || repeat(']', 5001))::jsonb, 200, '2025-01-01 00:00Z');
SELECT scope, left(request_key, 12) AS request_key, conflict FROM find_request_import_conflicts('pay:v1', :'query');
SELECT a.code, a.reason, a.message FROM t.attempt(format('SELECT import_requests(%L, %L)', 'pay:v1', :'query')) AS a;
SELECT count(*) FROM find_request('shop', 'pay:v1', 'good');

-- An import applies the contract's storage modes and limits, so it stores nothing that a call would not.
SELECT configure_operation('card:v1', '{"keep_request": "redacted", "redacted_request_paths": ["/card"], "keep_response": "digest", "ignored_paths": ["/trace"], "transient_statuses": [503], "max_key_bytes": 5}');
SELECT import_requests('card:v1', $$SELECT 's', 'k', '{"card": 4711, "n": 1, "trace": 1}', '{"paid": 1}', 200, now()$$);
SELECT request, response ? 'sha256' AS digested, comparison - 'digest' AS comparison FROM idempotency_record WHERE operation = 'card:v1';
SELECT state, replayed FROM run_once('s', 'card:v1', 'k', '{"card": 4711, "n": 1, "trace": 2}', 'pay(jsonb)');
SELECT o.code FROM t.outcome($$SELECT * FROM run_once('s', 'card:v1', 'k', '{"card": 4712, "n": 1}', 'pay(jsonb)')$$) AS o;
SELECT request_key, conflict FROM find_request_import_conflicts('card:v1', $$VALUES ('s', 'busy', '1', '1', 503, now()), ('s', 'too long', '1', '1', 200, now())$$);

-- Import 50,000 rows. Each call imports at most max_rows, by default 10,000, and no row is imported twice.
CREATE TABLE many AS SELECT 's' || n % 100 AS scope, 'k' || n AS key, jsonb_build_object('amount', n) AS request, jsonb_build_object('paid', n) AS response,
    200 AS status, '2025-01-01 00:00Z'::timestamptz + n * interval '1 s' AS created_at FROM generate_series(1, 50000) AS n;
SELECT import_requests('many:v1', 'TABLE many', 3), import_requests('many:v1', 'TABLE many');
DO $$
DECLARE
    imported bigint;
BEGIN
    LOOP
        imported := import_requests('many:v1', 'TABLE many');
        EXIT WHEN imported = 0;
        RAISE NOTICE '%', imported;
    END LOOP;
END $$;
SELECT count(*), count(DISTINCT request_key), bool_and(response ->> 'paid' = substr(request_key, 2)) AS right_reply FROM idempotency_record WHERE operation = 'many:v1';
SELECT replayed, response FROM run_once('s7', 'many:v1', 'k7', '{"amount": 7}', 'pay(jsonb)');

-- Invalid arguments are rejected, and an error in the caller's query shows that query.
SELECT n, a.code, a.reason, a.message FROM (VALUES
    (1, $$SELECT import_requests(NULL, 'TABLE many')$$),
    (2, $$SELECT import_requests('pay', 'TABLE many')$$),
    (3, $$SELECT import_requests('debit:v1', 'TABLE many')$$),
    (4, $$SELECT import_requests('pay:v1', NULL)$$),
    (5, $$SELECT import_requests('pay:v1', 'TABLE many', 0)$$),
    (6, $$SELECT import_requests('pay:v1', 'TABLE many', NULL)$$),
    (7, $$SELECT import_requests('pay:v1', 'SELECT 1')$$),
    (8, $$SELECT import_requests('pay:v1', 'TABLE many) AS q; DELETE FROM many; SELECT (1')$$),
    (9, $$SELECT find_request_import_conflicts('pay:v1', NULL)$$)) AS v (n, statement), t.attempt(statement) AS a ORDER BY n;
\set VERBOSITY default
SELECT import_requests('pay:v1', 'SELECT scope, id, request, response, status, created_at FROM many');
\set VERBOSITY terse

-- Only the table owner can import. The 'use' and 'operate' grants are not enough.
CREATE ROLE idempotency_test_app;
GRANT USAGE ON SCHEMA t TO idempotency_test_app;
SELECT grant_idempotency('idempotency_test_app', 'use', '{*}'), grant_idempotency('idempotency_test_app', 'operate', '{*}');
SET ROLE idempotency_test_app;
SELECT a.code, a.message FROM t.attempt($$SELECT import_requests('pay:v1', 'SELECT 1')$$) AS a;
SELECT a.code, a.message FROM t.attempt($$SELECT find_request_import_conflicts('pay:v1', 'SELECT 1')$$) AS a;
RESET ROLE;
DROP OWNED BY idempotency_test_app;
DROP ROLE idempotency_test_app;
