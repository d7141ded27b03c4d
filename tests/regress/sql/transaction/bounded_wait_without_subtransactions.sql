-- If nobody holds the key, a call with a wait timeout assigns no subtransaction ID, because more than 64 in one
-- transaction slow down every snapshot on the server. One hundred calls must use fewer than 50 transaction IDs, which
-- leaves room for background activity.
\i tests/regress/helpers/start.psql
\pset format unaligned
\pset tuples_only on
INSERT INTO account VALUES (1, 100000);
CREATE FUNCTION pay(request jsonb) RETURNS jsonb LANGUAGE sql AS $$ SELECT request $$;
SET idempotency.wait_timeout = '60s';
SELECT pg_current_xact_id()::text::bigint AS before \gset
SELECT count(debit_once(1, n::text, 1)) FROM generate_series(1, 100) AS n;
SELECT pg_current_xact_id()::text::bigint - :before < 50 AS few;
SELECT pg_current_xact_id()::text::bigint AS before \gset
SELECT count(consume_once('s', md5(n::text)::uuid, 1, 1)) FROM generate_series(1, 100) AS n;
SELECT pg_current_xact_id()::text::bigint - :before < 50 AS few;
SELECT pg_current_xact_id()::text::bigint AS before \gset
SELECT count(r.state) FROM generate_series(1, 100) AS n, run_once('s', 'test:v1', n::text, '1', 'pay(jsonb)') AS r;
SELECT pg_current_xact_id()::text::bigint - :before < 50 AS few;
SELECT pg_current_xact_id()::text::bigint AS before \gset
SELECT count(r.state) FROM generate_series(1, 100) AS n, run_sql_once('sql', 'test:v1', n::text, '1', 'SELECT 1', wait_timeout => '1 minute') AS r;
SELECT pg_current_xact_id()::text::bigint - :before < 50 AS few;
SELECT pg_current_xact_id()::text::bigint AS before \gset
SELECT count(r.state) FROM generate_series(1, 100) AS n, reserve_request('reserved', 'test:v1', n::text, '1', wait_timeout => '1 minute') AS r,
    complete_request('reserved', 'test:v1', n::text, '1') AS c;
SELECT pg_current_xact_id()::text::bigint - :before < 50 AS few;
SELECT pg_current_xact_id()::text::bigint AS before \gset
SELECT count(r.state) FROM generate_series(1, 100) AS n, abandon_request('burnt', 'test:v1', n::text, wait_timeout => '1 minute') AS r;
SELECT pg_current_xact_id()::text::bigint - :before < 50 AS few;
-- The same holds for a wait timeout of 0 (no wait) and of -1 (no limit).
SET idempotency.wait_timeout = 0;
SELECT pg_current_xact_id()::text::bigint AS before \gset
SELECT count(debit_once(1, 'no ' || n::text, 1)) FROM generate_series(1, 100) AS n;
SELECT pg_current_xact_id()::text::bigint - :before < 50 AS few;
SET idempotency.wait_timeout = -1;
SELECT pg_current_xact_id()::text::bigint AS before \gset
SELECT count(debit_once(1, 'ever ' || n::text, 1)) FROM generate_series(1, 100) AS n;
SELECT pg_current_xact_id()::text::bigint - :before < 50 AS few;
