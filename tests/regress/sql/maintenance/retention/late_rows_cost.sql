-- Late transactions are searched once per batch, and a backlog of prepared ones neither makes the work quadratic nor
-- hides expired records from the views.
\i tests/regress/helpers/start.psql
SELECT FROM configure_operation('accept:v1', '{"retention": "7 days", "tombstone_retention": "30 days"}');
-- The searches of the GiST indexes in this transaction, and the entries that they have returned.
CREATE VIEW t.work AS
    SELECT sum(pg_stat_get_xact_numscans(oid)) AS searches, sum(pg_stat_get_xact_tuples_returned(oid)) AS entries
      FROM pg_class WHERE relname IN ('idempotency_late_transaction_period_idx', 'idempotency_late_transaction_range_idx');

-- A month with a slow request every 15 minutes, and 3,000 expired records.
INSERT INTO accepted_message (subscriber, message_id, accepted_at)
SELECT 's', n, now() - interval '200 hours' + n * interval '10 s' FROM generate_series(1, 3000) AS n;
INSERT INTO idempotency_late_transaction (transaction_id, started_at, seen_at)
SELECT (4e9 - n)::text::xid, at - interval '2 s', at
  FROM generate_series(1, 2880) AS n, LATERAL (SELECT now() - n * interval '15 min') AS t (at);
SELECT FROM idempotency_compact_late_transactions();
CREATE TABLE t.model AS SELECT message_id, idempotency_visible_at(xmin, accepted_at) AS visible_at FROM accepted_message;
BEGIN;
SELECT searches FROM t.work \gset
SELECT purge_idempotency_batch(10000);
SELECT searches - :searches < 10 AS has_few_searches FROM t.work;
COMMIT;
-- Each tombstone has the time of its late transaction.
SELECT count(*) FROM accepted_message JOIN t.model USING (message_id) WHERE accepted_at = visible_at AND comparison = 'null';

-- 1,000 prepared transactions committed ten days ago, and no purge has run since. Two records are older.
TRUNCATE accepted_message, idempotency_late_transaction;
WITH n AS (SELECT n, now() - interval '240 hours' + n * interval '1 s' AS at FROM generate_series(-1, 1000) AS n),
     late AS (INSERT INTO idempotency_late_transaction (transaction_id, started_at) SELECT (4e9 - n)::text::xid, at FROM n WHERE n > 0)
INSERT INTO accepted_message (subscriber, message_id, accepted_at) SELECT 's', n, at FROM n;
BEGIN;
SET LOCAL enable_seqscan = off;
SET LOCAL jit = off;
SELECT entries FROM t.work \gset
SELECT expired_records, round(expired_age_seconds / 86400) AS days FROM idempotency_metrics WHERE operation = 'accept:v1';
SELECT kind FROM idempotency_attention;
SELECT count(*) AS retained FROM accepted_message WHERE idempotency_visible_at(xmin, accepted_at) = 'infinity';
-- The purge does not know when they committed, so it retains their records from now on.
SELECT purge_idempotency_batch(10000);
SELECT entries - :entries < 10000 AS is_linear FROM t.work;
COMMIT;
SELECT count(*) FROM idempotency_attention;

-- Records that are retained by their transaction ID do not stop a batch, or use up its rows.
TRUNCATE accepted_message, idempotency_late_transaction;
INSERT INTO accepted_message (subscriber, message_id, accepted_at) SELECT 'imported', n, now() - interval '1 year' FROM generate_series(1, 250) AS n;
INSERT INTO idempotency_late_transaction (transaction_id, seen_at) SELECT xmin, now() FROM accepted_message LIMIT 1;
INSERT INTO accepted_message (subscriber, message_id, accepted_at) SELECT 'due', n, now() - interval '1 year' FROM generate_series(1, 5) AS n;
SELECT purge_idempotency_batch(2), purge_idempotency_batch(2), purge_idempotency_batch(2), purge_idempotency_batch(2);
SELECT subscriber, count(*) FROM accepted_message GROUP BY 1;

-- The procedure commits the merge before its first batch, so a batch that fails does not undo it.
TRUNCATE idempotency_late_transaction;
INSERT INTO idempotency_late_transaction (transaction_id) SELECT (4e9 - n)::text::xid FROM generate_series(1, 10) AS n;
CREATE FUNCTION t.fail() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'the batch fails'; END $$;
CREATE TRIGGER fail BEFORE UPDATE ON idempotency_purge_state EXECUTE FUNCTION t.fail();
CALL purge_idempotency();
SELECT count(*), count(seen_at) FROM idempotency_late_transaction;
