-- Whoever has installed the extension moves in with no other rights, and with tables that only he may read.
\i tests/regress/helpers/bare.psql
CREATE ROLE idempotency_test_installer;
SELECT current_database() AS here \gset
GRANT CREATE ON DATABASE :"here" TO idempotency_test_installer;
SET ROLE idempotency_test_installer;
CREATE SCHEMA idempotency;
CREATE EXTENSION idempotency SCHEMA idempotency;
CREATE SCHEMA shop;
-- Names in the query are looked up by the caller's own path, and those of the extension by none.
SET search_path = shop;
CREATE TABLE old_key AS SELECT 'shop' AS scope, 'k' || n AS key, jsonb_build_object('n', n) AS request, to_jsonb(n) AS response, 200 AS status, now() AS at FROM generate_series(1, 3) AS n;
CREATE FUNCTION count(bigint) RETURNS bigint LANGUAGE sql AS 'SELECT 1/0::bigint';
SELECT * FROM idempotency.find_request_import_conflicts('pay:v1', 'TABLE old_key');
SELECT idempotency.import_requests('pay:v1', 'TABLE old_key');
SELECT state, replayed, response FROM idempotency.run_sql_once('shop', 'pay:v1', 'k2', '{"n": 2}', 'SELECT 1/0');
CALL idempotency.import_all_requests('other:v1', 'TABLE old_key');
RESET search_path;
-- No setting stays behind.
SHOW lock_timeout;
DROP EXTENSION idempotency;
DROP SCHEMA shop CASCADE;
RESET ROLE;
DROP OWNED BY idempotency_test_installer;
DROP ROLE idempotency_test_installer;
