-- In a table of at least 32 MB, a purge skips the block ranges in which nothing can be due.
\i tests/regress/helpers/start.psql
SET client_min_messages = error;
SET TimeZone = 'UTC';
SELECT configure_operation('short:v1', '{"retention": "2 days"}'), configure_operation('long:v1', '{"retention": "90 days", "tombstone_retention": "1 hour"}');
-- Store one row per block, so that record n is in block n.
ALTER TABLE idempotency_record SET (fillfactor = 10, autovacuum_enabled = off);
CREATE PROCEDURE t.add(first int, last int) LANGUAGE sql AS $$
    INSERT INTO idempotency_record (scope, operation, request_key, state, request, response, completed_at)
    SELECT 's', CASE n % 2 WHEN 0 THEN 'short:v1' ELSE 'long:v1' END, n, 'completed', to_jsonb(repeat('x', 700)), '1', now() - interval '1 hour'
      FROM generate_series(first, last) AS n
$$;
CREATE PROCEDURE t.age(key int, age interval) LANGUAGE sql AS $$
    UPDATE idempotency_record SET completed_at = now() - age WHERE request_key = key::text
$$;
CREATE FUNCTION t.purge(OUT read int8, OUT skipped int8, OUT purged int8) LANGUAGE sql AS $$
    SELECT purge_idempotency_batch(100000);
    SELECT blocks_read, blocks_skipped, records_purged FROM idempotency_purge_progress WHERE table_name = 'idempotency_record';
$$;
CREATE VIEW t.validity AS
    SELECT round(EXTRACT(epoch FROM upper(valid_during) - now()) / 3600) AS hours, count(*) AS ranges, min(first_block) AS first_block
      FROM idempotency_purge_summary WHERE relation = 'idempotency_record'::regclass GROUP BY 1 ORDER BY 1;

-- A small table is always read in full.
CALL t.add(0, 3999);
SELECT t.purge(), t.purge();

-- In a large table, the second purge reads only the incomplete last range.
CALL t.add(4000, 4229);
CALL t.age(200, '45 hours');
CALL t.age(301, '89 days 19 hours');
-- Neither an unknown outcome nor a permanent tombstone ever becomes due.
UPDATE idempotency_record SET state = CASE request_key WHEN '400' THEN 'unknown' ELSE 'gone' END, completed_at = '-infinity' WHERE request_key IN ('400', '402');
SELECT t.purge(), t.purge();
TABLE t.validity;
BEGIN;
SELECT pg_stat_get_xact_blocks_fetched('idempotency_record'::regclass) AS before \gset
SELECT t.purge();
SELECT pg_stat_get_xact_blocks_fetched('idempotency_record'::regclass) - :before < 20 AS few_blocks_fetched;
COMMIT;

-- Four hours later, one range has become due, and is read again.
CALL t.age(200, '49 hours');
UPDATE idempotency_purge_summary SET valid_during = tstzrange(lower(valid_during) - interval '4 hours', upper(valid_during) - interval '4 hours');
SELECT t.purge(), t.purge();

-- A change with plain SQL goes unnoticed until the summary expires or is reset.
CALL t.age(1000, '3 days');
SELECT t.purge();
CREATE ROLE idempotency_test_operator;
SELECT grant_idempotency('idempotency_test_operator', 'operate', scopes => '{s}');
SET ROLE idempotency_test_operator;
SELECT reset_purge_summaries();
RESET ROLE;
SELECT grant_idempotency('idempotency_test_operator', 'operate', scopes => '{*}');
SET ROLE idempotency_test_operator;
SELECT reset_purge_summaries();
RESET ROLE;
SELECT t.purge(), t.purge();

-- A summary from the future, as after the clock was set back, is ignored, and its range is read.
UPDATE idempotency_purge_summary SET valid_during = tstzrange(now() + interval '1 year', now() + interval '1 year 1 day') WHERE first_block = 0;
SELECT t.purge();

-- A changed retention takes effect at once, and the shortest one limits every summary.
CALL t.age(1002, '10 hours');
SELECT configure_operation('short:v1', '{"retention": "8 hours"}'), configure_operation('unused:v1', '{"retention": "2 hours"}');
SELECT t.purge(), t.purge();
TABLE t.validity;
SELECT drop_operation('unused:v1'), configure_operation('short:v1', '{"retention": "100000000 years"}');
SELECT t.purge(), t.purge();

-- A locked record keeps its range from being skipped.
CALL t.age(2001, '100 days');
SELECT reset_purge_summaries();
BEGIN;
SELECT FROM idempotency_record WHERE request_key = '2001' FOR UPDATE;
PREPARE TRANSACTION 'idempotency summaries';
SELECT t.purge(), t.purge();
ROLLBACK PREPARED 'idempotency summaries';
SELECT t.purge(), t.purge();

-- A reset neither blocks a purge nor is lost if it commits afterwards.
BEGIN;
CALL t.age(2003, '100 days');
SELECT reset_purge_summaries();
PREPARE TRANSACTION 'idempotency summaries';
SELECT t.purge();
COMMIT PREPARED 'idempotency summaries';
SELECT t.purge();

-- Small batches that stop within a range miss nothing, and still summarize it.
UPDATE idempotency_record SET completed_at = now() - interval '100 days' WHERE operation = 'long:v1' AND request_key::int BETWEEN 2550 AND 2570;
SELECT reset_purge_summaries();
CALL purge_idempotency(1, max_rows => 3);
CALL purge_idempotency(2);
SELECT count(*) FROM idempotency_record WHERE operation = 'long:v1' AND completed_at < now() - interval '90 days';
SELECT t.purge();

-- Imported records may already be due, so an import causes a full scan.
SELECT import_requests('long:v1', $$VALUES ('s', 'imported', '1', '2', 200, now() - interval '80 days')$$);
SELECT read > 4000 AS full_scan FROM t.purge();

-- A rewrite moves the records, so it causes a full scan.
VACUUM FULL idempotency_record;
SELECT t.purge(), t.purge();

-- Tombstones that do not fit into their records' blocks are written to a range that already has a summary.
ALTER TABLE idempotency_record RESET (fillfactor);
INSERT INTO idempotency_record (scope, operation, request_key, state, completed_at)
SELECT 'full', 'long:v1', n, 'completed', now() - interval '90 days' FROM generate_series(1, 500) AS n;
ALTER TABLE idempotency_record SET (fillfactor = 10);
DELETE FROM idempotency_record WHERE ctid < '(128,0)';
VACUUM (INDEX_CLEANUP on) idempotency_record;
SELECT purged FROM t.purge();
SELECT count(*) > 0 AS moved FROM idempotency_record WHERE scope = 'full' AND state = 'gone' AND ctid < '(128,0)';
SELECT purged FROM t.purge();
TABLE t.validity;

-- An attempt that nobody reconciles is purged although its range has a summary. Its tombstone drops that summary.
SELECT configure_operation('long:v1', '{"reconcile": false}');
UPDATE idempotency_record SET state = 'unknown', attempt = 1, lease_until = now() - interval '90 days 30 minutes', completed_at = NULL
 WHERE scope = 's' AND request_key = '3001';
SELECT purged FROM t.purge();
SELECT r.state, round(EXTRACT(epoch FROM upper(s.valid_during) - now()) / 60) <= 30 AS summary_ends_with_the_tombstone
  FROM idempotency_record AS r JOIN idempotency_purge_summary AS s ON s.first_block = (r.ctid::text::point)[0]::int8 / 128 * 128
 WHERE r.scope = 's' AND r.request_key = '3001';
