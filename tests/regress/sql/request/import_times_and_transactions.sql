-- An import rejects times without a zone and ambiguous dates, and says how to run it inside a transaction.
\i tests/regress/helpers/start.psql
CREATE FUNCTION t.import(zone text, expression text) RETURNS bigint LANGUAGE sql AS $$
    SELECT set_config('TimeZone', zone, true);
    SELECT import_requests('a:v1', format($q$SELECT 's', %L, '1'::jsonb, '1'::jsonb, 200, %s$q$, zone || expression, expression));
$$;
SELECT t.import('Asia/Tokyo', $$timestamp '2020-01-01'$$);
SELECT t.import('Europe/London', $$date '2020-01-01'$$);
SELECT t.import('UTC', $$timestamp '2020-01-01'$$), t.import('Asia/Tokyo', $$timestamp '2020-01-01' AT TIME ZONE 'UTC'$$);
SELECT t.import('Asia/Tokyo', $$text '2020-01-01 10:00'$$);
SELECT t.import('Asia/Tokyo', $$text '2020-01-01 10:00+09'$$), t.import('Asia/Tokyo', $$text '2020-01-01T10:00Z'$$);
SET TimeZone = 'America/Lima';
SELECT import_messages('s', $$SELECT 'm', timestamp '2020-01-01'$$);
SET TimeZone = 'UTC';

-- Dates with only one valid reading, and those that follow the hint, are imported.
SET DateStyle = 'ISO, MDY';
CREATE TABLE t.old (key, created_at) AS VALUES ('a', '12.13.2020'), ('b', '03.12.2020'), ('c', '04.12.2020 10:30:00');
SELECT import_messages('clear', $$SELECT d, d FROM unnest('{2020-12-03,20201203,3 Dec 2020,03.03.2020,12/13/2020}'::text[]) AS d$$);
SELECT import_messages('hint', $$SELECT key, to_timestamp(created_at, 'DD.MM.YY HH24:MI:SS') FROM t.old WHERE key > 'a'$$);
-- The hint's format also reads a two-digit year. With YYYY, that would be the year 20, and the key would be purged.
SELECT import_messages('hint', $$SELECT 'd', to_timestamp('05.12.20 10:30', 'DD.MM.YY HH24:MI:SS')$$);
-- Each import or check rejects an ambiguous date, and leaves DateStyle unchanged.
\set requests 'SELECT 1, key, NULL, to_jsonb(1), 200, created_at FROM t.old'
\set VERBOSITY default
SELECT * FROM find_import_conflicts('text', 'TABLE t.old');
\set VERBOSITY terse
SELECT import_messages('text', 'TABLE t.old');
SELECT * FROM find_request_import_conflicts('b:v1', :'requests');
SELECT import_requests('b:v1', :'requests');
SHOW DateStyle;
CALL import_all_requests('c:v1', :'requests', 1);
SELECT subscriber, message_id, accepted_at FROM accepted_message WHERE subscriber IN ('hint', 'text') ORDER BY 1, 2;

\set VERBOSITY default
BEGIN;
CALL import_all_requests('a:v1', $$SELECT 's', 'k', '1'::jsonb, '1'::jsonb, 200, now()$$);
\echo :LAST_ERROR_SQLSTATE
ROLLBACK;

DROP EXTENSION idempotency CASCADE;
