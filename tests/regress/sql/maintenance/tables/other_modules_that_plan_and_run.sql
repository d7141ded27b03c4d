-- Results do not change if another module uses the executor hooks. Here auto_explain, if available, explains every
-- statement, including the extension's own.
\i tests/regress/helpers/start.psql
\set VERBOSITY sqlstate
\pset format unaligned
\pset tuples_only on
INSERT INTO account VALUES (1, 1000);
CREATE FUNCTION pay(request jsonb) RETURNS jsonb LANGUAGE plpgsql AS $$ BEGIN RETURN request; END $$;
CREATE FUNCTION calls(key text) RETURNS SETOF text LANGUAGE sql AS $$
    SELECT debit_once(1, key, 1) ->> 'balance' IS NOT NULL AND (SELECT replayed FROM debit_request(1, key, 1))
    UNION ALL SELECT consume_once('s', md5(key)::uuid, 1, 1) IS NOT NULL
    UNION ALL SELECT consume_once('s', md5(key)::uuid, 1, 1) IS NULL
    UNION ALL SELECT state = 'completed' AND NOT replayed FROM run_once('s', 'test:v1', key, '1', 'pay(jsonb)')
    UNION ALL SELECT replayed FROM run_once('s', 'test:v1', key, '1', 'pay(jsonb)')
    UNION ALL SELECT state = 'completed' FROM run_sql_once('sql', 'test:v1', key, '1', 'SELECT $1')
    UNION ALL SELECT state = 'completed' FROM find_request('s', 'test:v1', key)
    UNION ALL SELECT state = 'abandoned' FROM abandon_request('burnt', 'test:v1', key)
$$;
SELECT string_agg(c::text, ' ') FROM calls('before') AS c;
LOAD 'auto_explain';
\if :ERROR
    \echo SKIPPED: this server has no auto_explain
    \quit
\endif
SET auto_explain.log_min_duration = 0;
SET auto_explain.log_nested_statements = on;
SET auto_explain.log_analyze = on;
SELECT string_agg(c::text, ' ') FROM calls('explained') AS c;
SET idempotency.table_access = 'spi';
SELECT string_agg(c::text, ' ') FROM calls('explained, through SQL') AS c;
RESET idempotency.table_access;
SELECT debit_once(1, 'explained', 2);
SELECT debit_once(1, 'too much', 100000);
SELECT state FROM run_sql_once('s', 'test:v1', 'error', '1', 'SELECT 1 / 0');
-- A call under EXPLAIN ANALYZE runs and stores its record.
DO $$ BEGIN EXECUTE 'EXPLAIN (ANALYZE) SELECT state FROM run_sql_once(''s'', ''test:v1'', ''analysed'', ''1'', ''SELECT 1'')'; END $$;
SELECT count(*) FROM find_request('s', 'test:v1', 'analysed');
SELECT balance FROM account;
