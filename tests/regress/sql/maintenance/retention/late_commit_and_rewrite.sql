-- A rewrite of a table gives its rows a new xmin, as REPACK (CONCURRENTLY) does. Retention still counts
-- from the commit.
\i tests/regress/helpers/start.psql
SELECT configure_operation('test:v1', '{"retention": "30 days", "tombstone_retention": "30 days"}');
-- A transaction that was prepared for 40 days, and a record that is older than that transaction.
BEGIN;
SELECT replayed FROM run_sql_once('s', 'test:v1', 'late', '1', 'SELECT 1');
UPDATE idempotency_record SET completed_at = completed_at - interval '960 hours';
PREPARE TRANSACTION 'idempotency rewrite';
COMMIT PREPARED 'idempotency rewrite';
UPDATE idempotency_late_transaction SET started_at = started_at - interval '960 hours';
INSERT INTO idempotency_record (scope, operation, request_key, state, completed_at)
VALUES ('s', 'test:v1', 'older', 'completed', now() - interval '41 days');
-- Adding a column with a volatile default rewrites the table.
ALTER TABLE idempotency_record ADD extra float8 DEFAULT random();
SELECT count(*) AS found_by_id FROM idempotency_record AS r JOIN idempotency_late_transaction AS l ON l.transaction_id = r.xmin;

-- The metrics count the late record until a purge has seen its commit.
SELECT expired_records FROM idempotency_metrics WHERE operation = 'test:v1';
SELECT purge_idempotency_batch(10);
SELECT expired_records FROM idempotency_metrics WHERE operation = 'test:v1';
SELECT replayed FROM run_sql_once('s', 'test:v1', 'late', '1', 'SELECT 1');

-- 31 days after the commit, the record becomes a tombstone with the time of the commit.
UPDATE idempotency_late_transaction SET seen_at = seen_at - interval '31 days';
SELECT purge_idempotency_batch(10);
SELECT request_key, state, round(date_part('epoch', now() - completed_at) / 86400) AS days FROM idempotency_record ORDER BY 1;
