-- A DBA replaces a record table with another kind of relation. A partitioned table works through SPI. A view, foreign
-- table or materialized view raises an error that names its kind, and does not claim that the table is missing.
\i tests/regress/helpers/start.psql
\pset format unaligned
\pset tuples_only on
INSERT INTO account VALUES (1, 1000);
CREATE FUNCTION pay(request jsonb) RETURNS jsonb LANGUAGE sql AS $$ SELECT '"paid"'::jsonb $$;
-- Returns a call's result, or its SQLSTATE and whether the error names the relation's kind or says that it is missing.
CREATE FUNCTION told(statement text, kind text) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
    result text; message text; detail text; hint text;
BEGIN
    EXECUTE statement INTO result;
    RETURN coalesce(result, 'nothing');
EXCEPTION WHEN OTHERS THEN
    GET STACKED DIAGNOSTICS message = MESSAGE_TEXT, detail = PG_EXCEPTION_DETAIL, hint = PG_EXCEPTION_HINT;
    RETURN concat_ws(' | ', SQLSTATE, CASE WHEN concat(message, detail) ~ kind THEN 'says what it is' END,
        CASE WHEN concat(message, detail, hint) ~ 'missing|backup' THEN 'MISSING' END);
END $$;

-- With a hash-partitioned table, calls work through SPI.
ALTER EXTENSION idempotency DROP TABLE idempotency_record;
ALTER TABLE idempotency_record RENAME TO whole;
ALTER TABLE whole RENAME CONSTRAINT idempotency_record_pkey TO whole_pkey;
CREATE TABLE idempotency_record (LIKE whole INCLUDING DEFAULTS INCLUDING CONSTRAINTS,
    CONSTRAINT idempotency_record_pkey PRIMARY KEY (scope, operation, request_key)) PARTITION BY HASH (scope);
CREATE TABLE record_0 PARTITION OF idempotency_record FOR VALUES WITH (MODULUS 2, REMAINDER 0);
CREATE TABLE record_1 PARTITION OF idempotency_record FOR VALUES WITH (MODULUS 2, REMAINDER 1);
ALTER EXTENSION idempotency ADD TABLE idempotency_record;
SELECT told($$SELECT state || replayed FROM run_once('s', 'test:v1', 'k', '1', 'pay(jsonb)')$$, 'partitioned');
SELECT told($$SELECT state || replayed FROM run_once('s', 'test:v1', 'k', '1', 'pay(jsonb)')$$, 'partitioned');
SELECT told($$SELECT state || replayed FROM run_once('s', 'test:v1', 'k', '2', 'pay(jsonb)')$$, 'partitioned');
SELECT told($$SELECT state || replayed FROM run_sql_once('t', 'test:v1', 'k', '1', 'SELECT 7', wait_timeout => '1 s')$$, 'partitioned');
SELECT told($$SELECT r.state || c.state FROM reserve_request('u', 'test:v1', 'k', '1') AS r, complete_request('u', 'test:v1', 'k', '1') AS c$$, 'partitioned');
SELECT told($$SELECT state FROM find_request('t', 'test:v1', 'k')$$, 'partitioned');
SELECT told($$SELECT state FROM abandon_request('v', 'test:v1', 'k')$$, 'partitioned');
SELECT told($$SELECT debit_once(1, 'k', 1)$$, 'partitioned');
SELECT access, reason IS NOT NULL AS reason FROM idempotency_table_access() WHERE table_name = 'idempotency_record';
SELECT scope, state FROM idempotency_record ORDER BY scope;
ALTER EXTENSION idempotency DROP TABLE idempotency_record;
DROP TABLE idempotency_record;

-- A view or materialized view with the table's name raises 42809.
CREATE VIEW idempotency_record AS TABLE whole;
ALTER EXTENSION idempotency ADD VIEW idempotency_record;
SELECT told($$SELECT state || replayed FROM run_once('s', 'test:v1', 'k', '1', 'pay(jsonb)')$$, 'view');
SELECT told($$SELECT state FROM find_request('t', 'test:v1', 'k')$$, 'view');
SELECT told($$SELECT count(*) FROM idempotency_table_access()$$, 'view') IN ('4', '42809 | says what it is');
ALTER EXTENSION idempotency DROP VIEW idempotency_record;
DROP VIEW idempotency_record;
CREATE MATERIALIZED VIEW idempotency_record AS TABLE whole;
ALTER EXTENSION idempotency ADD MATERIALIZED VIEW idempotency_record;
SELECT told($$SELECT state || replayed FROM run_once('s', 'test:v1', 'k', '1', 'pay(jsonb)')$$, 'materialized view');
ALTER EXTENSION idempotency DROP MATERIALIZED VIEW idempotency_record;
DROP MATERIALIZED VIEW idempotency_record;
-- A foreign table raises 42809.
CREATE FOREIGN DATA WRAPPER nowhere;
CREATE SERVER nowhere FOREIGN DATA WRAPPER nowhere;
CREATE FOREIGN TABLE idempotency_record (scope text, operation text, request_key text, state text) SERVER nowhere;
ALTER EXTENSION idempotency ADD FOREIGN TABLE idempotency_record;
SELECT told($$SELECT state || replayed FROM run_once('s', 'test:v1', 'k', '1', 'pay(jsonb)')$$, 'foreign table');
SELECT told($$SELECT state FROM find_request('t', 'test:v1', 'k')$$, 'foreign table');
ALTER EXTENSION idempotency DROP FOREIGN TABLE idempotency_record;
DROP FOREIGN TABLE idempotency_record;
-- A table that does not exist, or is not a member of the extension, is reported as missing.
SELECT told($$SELECT state FROM find_request('t', 'test:v1', 'k')$$, 'idempotency_record');
ALTER TABLE whole RENAME TO idempotency_record;
SELECT told($$SELECT state FROM find_request('t', 'test:v1', 'k')$$, 'idempotency_record');
ALTER EXTENSION idempotency ADD TABLE idempotency_record;
SELECT told($$SELECT state || replayed FROM run_once('s', 'test:v1', 'k', '1', 'pay(jsonb)')$$, 'table');
