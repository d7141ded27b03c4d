-- A purge merges the rows of idempotency_late_transaction. Generated histories are compared with a model that never
-- merges: no record may become due earlier, none much later, and the table must stay small.
\i tests/regress/helpers/start.psql
SELECT configure_operation('accept:v1', '{"retention": "20 days"}');
CREATE TABLE t.model (first int8, last int8, started_at timestamptz, seen_at timestamptz);
CREATE VIEW t.merged AS
    SELECT transaction_id::text::int8 AS first, COALESCE(last_transaction_id, transaction_id)::text::int8 AS last,
           started_at, seen_at
      FROM idempotency_late_transaction;
-- Adds transactions of up to 100 seconds and up to 300 days old, most of them recent. Their IDs follow the time, and
-- wrap around every 50 days. Some have subtransactions, and some have no start, as if version 0.4.0 had recorded them.
CREATE FUNCTION t.add(transactions int) RETURNS void LANGUAGE sql AS $$
    WITH drawn AS MATERIALIZED (
        SELECT 300 * 86400 * random() ^ 4 AS age, 1 + 99 * random() AS seconds, random() AS kind
          FROM generate_series(1, transactions)
    ), added AS (
        INSERT INTO t.model
        SELECT first, LEAST(first + (kind < 0.3)::int * 50, first | 2147483647),
               CASE WHEN kind < 0.9 THEN now() - make_interval(secs => age + seconds) END,
               now() - make_interval(secs => age)
          FROM drawn, LATERAL (SELECT GREATEST(3, (3e10 - (age + seconds) * 1000)::int8 % 4294967296)) AS f (first)
        RETURNING *
    )
    INSERT INTO idempotency_late_transaction (transaction_id, last_transaction_id, started_at, seen_at)
    SELECT first::text::xid, NULLIF(last, first)::text::xid, started_at, seen_at FROM added;
$$;
-- Each transaction is looked up by its start with an unrelated ID, or without a start, by each end of its IDs.
CREATE VIEW t.probe AS
    SELECT m.seen_at, idempotency_visible_at(p.writer::text::xid, p.stored_at) AS visible_at
      FROM t.model AS m, LATERAL (VALUES (m.first, '-infinity'), (m.last, '-infinity'), (2, m.started_at))
           AS p (writer, stored_at)
     WHERE (m.started_at IS NULL) = (p.writer <> 2);

SELECT setseed(0.49);
DO $$
BEGIN
    FOR round IN 1 .. 4 LOOP
        PERFORM t.add(1000);
        PERFORM purge_idempotency_batch(1);
    END LOOP;
END $$;
SELECT count(*) AS earlier FROM t.probe WHERE visible_at < seen_at;
-- A record's purge is delayed by at most 1/32 of its age, and by at most an hour until the retention has passed. The
-- longest transaction adds its 100 seconds.
SELECT count(*) AS much_later
  FROM t.model AS m
 WHERE idempotency_visible_at('2'::xid, m.seen_at) - m.seen_at
       > LEAST((now() - m.seen_at + '100 s') / 32,
               CASE WHEN m.seen_at > now() - interval '20 days' THEN interval '1 hour' END) + '100 s';
SELECT count(*) AS across_a_wraparound FROM t.merged WHERE first >> 31 <> last >> 31 OR first > last;
SELECT count(*) < 1800 AS is_merged FROM t.merged;

-- Time passes between the purges, so rows are merged repeatedly. The delays do not add up.
DO $$
BEGIN
    FOR round IN 1 .. 6 LOOP
        -- A multiple of the widest slot keeps each row in its slot, as a real clock would.
        UPDATE t.model SET started_at = started_at - interval '256 h', seen_at = seen_at - interval '256 h';
        UPDATE idempotency_late_transaction
           SET started_at = started_at - interval '256 h', seen_at = seen_at - interval '256 h';
        PERFORM purge_idempotency_batch(1);
    END LOOP;
END $$;
SELECT count(*) AS earlier FROM t.probe WHERE visible_at < seen_at;
SELECT count(*) AS much_later
  FROM t.model AS m WHERE idempotency_visible_at('2'::xid, m.seen_at) - m.seen_at > (now() - m.seen_at) / 32 + '200 s';
SELECT count(*) < 250 AS is_merged FROM t.merged;

-- The purge and the metrics apply the same rule as idempotency_visible_at(). The retention ends inside a merged row.
SELECT configure_operation('accept:v1', jsonb_build_object('retention', now() - (SELECT started_at + (seen_at - started_at) / 2 FROM t.merged
                                                              WHERE seen_at > now() - interval '200 days'
                                                              ORDER BY seen_at - started_at DESC NULLS LAST LIMIT 1))) \gset
INSERT INTO accepted_message (subscriber, message_id, accepted_at)
SELECT 's', row_number() OVER (), started_at FROM t.model WHERE started_at IS NOT NULL;
-- Generated ranges could contain the ID that the records really have.
UPDATE idempotency_late_transaction SET transaction_id = '1', last_transaction_id = NULL;
BEGIN;
SELECT count(*) FILTER (WHERE idempotency_visible_at(r.xmin, r.accepted_at) < now() - c.retention) AS due,
       count(*) FILTER (WHERE r.accepted_at < now() - c.retention) AS past_retention
  FROM accepted_message AS r, operation_contract AS c \gset
SELECT :due BETWEEN 1 AND :past_retention - 1 AS some_are_delayed, expired_records = :due AS same FROM idempotency_metrics
 WHERE operation = 'accept:v1';
SELECT purge_idempotency_batch(10000) = :due AS same;
COMMIT;

-- size_bytes includes idempotency_late_transaction.
SELECT accept_message('s', 'new');
SELECT sum(size_bytes) = pg_total_relation_size('accepted_message') + pg_total_relation_size('idempotency_late_transaction')
       AS is_counted
  FROM idempotency_metrics;

-- A merged range covers the ID of an import or a rewrite. That does not restart the retention of their records.
TRUNCATE idempotency_late_transaction, accepted_message;
SELECT configure_operation('accept:v1', '{"retention": "20 days"}') \gset
INSERT INTO accepted_message (subscriber, message_id, accepted_at) VALUES ('s', 'old', now() - interval '60 days');
INSERT INTO idempotency_late_transaction (transaction_id, started_at, seen_at)
SELECT (xmin::text::int8 + n)::text::xid, now() - interval '1 day 2 s', now() - interval '1 day'
  FROM accepted_message, unnest('{-1,9}'::int[]) AS n;
SELECT idempotency_compact_late_transactions() \gset
SELECT count(*) AS covering FROM accepted_message AS r, t.merged AS m WHERE r.xmin::text::int8 BETWEEN m.first AND m.last;
SELECT rename_subscriber('s', 'renamed');
SELECT expired_records FROM idempotency_metrics WHERE operation = 'accept:v1';
SELECT purge_idempotency_batch(10);

-- Under a statement timeout, a purge merges only a part of a backlog.
TRUNCATE idempotency_late_transaction;
INSERT INTO idempotency_late_transaction (transaction_id, started_at, seen_at)
SELECT '1', NULL, now() - interval '1 day' FROM generate_series(1, 30);
-- The timeout of a running statement does not change, so this one cannot expire.
DO $$ BEGIN
    SET LOCAL statement_timeout = '1 ms';
    PERFORM idempotency_compact_late_transactions();
    SET LOCAL statement_timeout = 0;
END $$;
SELECT count(*) FROM idempotency_late_transaction;

-- Times that no transaction can have do not stop a purge.
TRUNCATE idempotency_late_transaction;
INSERT INTO idempotency_late_transaction (transaction_id, seen_at)
SELECT '1', at FROM unnest(ARRAY['infinity', '-infinity', now() + interval '1 day']) AS at, generate_series(1, 2);
SELECT purge_idempotency_batch(1) >= 0 AS works;
SELECT count(*) FROM idempotency_late_transaction;
