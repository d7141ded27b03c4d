-- import_all_requests(), and source columns that cannot be converted or do not compare like text.
\i tests/regress/helpers/start.psql
CREATE TABLE old_key AS
SELECT 's' AS scope, 'k' || n AS key, n::text AS request, '{"total": 1.50}' AS response, '201' AS status, '2025-01-01 00:00-08' AS at
  FROM generate_series(1, 25) AS n;
UPDATE old_key SET request = NULL, response = 'null' WHERE key = 'k1';
UPDATE old_key SET response = NULL WHERE key = 'k2';

-- The source is read once, and each batch commits separately.
CREATE SEQUENCE reads;
SET lock_timeout = '2min';
CALL import_all_requests('pay:v1', $$SELECT * FROM old_key WHERE nextval('reads') > 0$$, 10);
SELECT currval('reads') AS rows_read, count(*) AS records, count(DISTINCT xmin::text) AS transactions FROM idempotency_record;
SELECT key, replayed, response, http_status FROM unnest('{k1,k7}'::text[]) AS key, run_sql_once('s', 'pay:v1', key, '7', 'SELECT 1/0');
CALL import_all_requests('pay:v1', 'TABLE old_key');
BEGIN;
SELECT import_requests('other:v1', 'TABLE old_key');
SHOW lock_timeout;
ROLLBACK;

-- Large bodies make batches smaller, but import_requests() still imports max_rows.
CREATE VIEW large AS SELECT 's', n, NULL AS request, to_jsonb(repeat('x', 3000000)), 200 AS status, now() FROM generate_series(1, 4) AS n;
CALL import_all_requests('large:v1', 'TABLE large');
SELECT import_requests('large:v2', 'TABLE large');

-- A key that is taken between the check and the insert is isolated and imported last. The trigger simulates its holder.
CREATE FUNCTION time_out() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE lock_not_available; END $$;
CREATE TRIGGER held BEFORE INSERT ON idempotency_record FOR EACH ROW
    WHEN (NEW.request_key = 'k15' AND current_setting('lock_timeout') <> '2min') EXECUTE FUNCTION time_out();
CALL import_all_requests('held:v1', 'TABLE old_key', 10);
DROP TRIGGER held ON idempotency_record;

-- Every unusable row is listed by its key, and nothing is imported.
UPDATE old_key SET response = '' WHERE key = 'k6';
UPDATE old_key SET request = '"\u0000"' WHERE key = 'k7';
UPDATE old_key SET status = 'OK' WHERE key = 'k8';
UPDATE old_key SET at = '0000-00-00' WHERE key = 'k9';
SELECT * FROM find_request_import_conflicts('bad:v1', 'TABLE old_key');
SELECT * FROM find_request_import_conflicts('bad:v1', $$SELECT 's', 'constant', '"\u0000"'::json, '', 200, now()$$);
SELECT * FROM find_import_conflicts('s', 'SELECT key, at FROM old_key');
CALL import_all_requests('bad:v1', 'TABLE old_key', 1);
SELECT import_requests('bad:v1', 'TABLE old_key');
SELECT count(*) FROM idempotency_record WHERE operation = 'bad:v1';

-- Identity columns that do not compare like text cause an error, unless the query converts them.
CREATE DOMAIN order_key AS uuid;
CREATE DOMAIN tenant AS varchar(10);
CREATE TABLE typed AS SELECT 's'::char(5) AS scope, 'A0EEBC99-9C0B-4EF8-BB6D-6BB9BD380A11'::order_key AS key, now() AS at;
\set VERBOSITY default
CALL import_all_requests('typed:v1', $$SELECT scope, key, NULL, '1', 200, at FROM typed$$);
\set VERBOSITY terse
SELECT import_requests('typed:v2', $$SELECT scope::tenant, key, NULL, '1', 200, at FROM typed$$);
SELECT import_requests('typed:v3', $$SELECT 7, key::text, NULL, '1', 200, at FROM typed$$);
SELECT import_messages('typed', 'SELECT key, at FROM typed');
SELECT replayed FROM run_sql_once('7', 'typed:v3', 'A0EEBC99-9C0B-4EF8-BB6D-6BB9BD380A11'::uuid::text, '{}', 'SELECT 1/0');

-- A status of 201.0 is a whole number. A fraction is a conflict, and is not rounded.
SELECT import_requests('cast:v1', $$SELECT 's', 'k', NULL, '1', '201.0'::jsonb, now()$$);
SELECT type, c.request_key, c.conflict
  FROM unnest('{numeric,float4,float8,jsonb}'::text[]) AS type, find_request_import_conflicts('cast:v1', format(
           $$SELECT 's', n, NULL, '1', n::%s, now() FROM unnest('{201.0,201.5}'::text[]) AS n$$, type)) AS c;

-- Further columns are ignored, whatever their names.
SELECT import_messages('wide', 'SELECT 1, now(), 3 AS invalid');

CALL import_all_requests('pay:v1', 'TABLE old_key', 0);
CALL import_all_requests('pay:v1', NULL);
BEGIN;
CALL import_all_requests('pay:v1', 'TABLE old_key');
ROLLBACK;
SELECT count(*) AS open_cursors FROM pg_cursors;
