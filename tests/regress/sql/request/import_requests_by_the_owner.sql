-- The role that installed the extension can import from its own tables, without further privileges.
\i tests/regress/helpers/bare.psql
CREATE ROLE idempotency_test_installer;
SELECT current_database() AS here \gset
GRANT CREATE ON DATABASE :"here" TO idempotency_test_installer;
SET ROLE idempotency_test_installer;
CREATE SCHEMA idempotency;
CREATE EXTENSION idempotency SCHEMA idempotency;
CREATE SCHEMA shop;
-- Names in the query resolve by the caller's search_path, which does not affect the extension's own statements.
SET search_path = shop;
CREATE TABLE old_key AS SELECT 'shop' AS scope, 'k' || n AS key, jsonb_build_object('n', n) AS request, to_jsonb(n) AS response, 200 AS status, now() AS at FROM generate_series(1, 3) AS n;
CREATE FUNCTION count(bigint) RETURNS bigint LANGUAGE sql AS 'SELECT 1/0::bigint';
SELECT * FROM idempotency.find_request_import_conflicts('pay:v1', 'TABLE old_key');
SELECT idempotency.import_requests('pay:v1', 'TABLE old_key');
SELECT state, replayed, response FROM idempotency.run_sql_once('shop', 'pay:v1', 'k2', '{"n": 2}', 'SELECT 1/0');
CALL idempotency.import_all_requests('other:v1', 'TABLE old_key');
RESET search_path;
-- The import leaves lock_timeout unchanged.
SHOW lock_timeout;
DROP EXTENSION idempotency;
DROP SCHEMA shop CASCADE;
RESET ROLE;
DROP OWNED BY idempotency_test_installer;
DROP ROLE idempotency_test_installer;
