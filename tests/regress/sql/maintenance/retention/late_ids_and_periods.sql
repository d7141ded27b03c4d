-- The purge counts from idempotency_visible_at(), whether a late transaction matches a record by its period, by its ID or
-- by its range of IDs. That holds for large batches, which list the IDs, and for small ones, which search for each.
\i tests/regress/helpers/start.psql
SELECT FROM configure_operation('test:v1', '{"retention": "10 days", "tombstone_retention": "20 days"}');
SET client_min_messages = warning;
CREATE FUNCTION t.ago(days float8) RETURNS timestamptz RETURN now() - days * interval '24 hours';
CREATE TABLE t.expected (request_key text, state text, at timestamptz);
-- Each transaction writes records with past times, as an import does. It then gets a row that says when it committed.
CREATE PROCEDURE t.fill() LANGUAGE plpgsql AS $$
DECLARE
    late record;
BEGIN
    TRUNCATE idempotency_record, idempotency_late_transaction, t.expected;
    FOR late IN SELECT * FROM unnest('{5,15,27,35}'::int[]) AS days, unnest('{id,range,merged,no_period}'::text[]) AS kind LOOP
        INSERT INTO idempotency_record (scope, operation, request_key, state, completed_at)
        SELECT 's', 'test:v1', concat_ws(' ', late.days, late.kind, state, age), state, t.ago(age)
          FROM unnest('{11,13,21,31,33,50}'::int[]) AS age, unnest('{completed,abandoned,gone}'::text[]) AS state;
        INSERT INTO idempotency_late_transaction (transaction_id, last_transaction_id, started_at, seen_at, ignores_range)
        SELECT (id - (late.kind IN ('range', 'merged'))::int)::text::xid,
               CASE WHEN late.kind IN ('range', 'merged') THEN id::text::xid END,
               CASE WHEN late.kind <> 'no_period' THEN t.ago(late.days + 0.5) END,
               -- Rows that share a slot of time would be merged, and lose their IDs.
               t.ago(late.days + CASE late.kind WHEN 'id' THEN 0 WHEN 'range' THEN 0.2 ELSE 0.4 END), late.kind = 'merged'
          FROM CAST(pg_current_xact_id()::xid::text AS int8) AS id;
        COMMIT;
        -- Use up the ID with which the next range begins.
        PERFORM pg_current_xact_id();
        COMMIT;
    END LOOP;
    -- These periods include the end of the retention, the end of the tombstone retention, and neither.
    INSERT INTO idempotency_late_transaction (transaction_id, started_at, seen_at)
    VALUES ('1', t.ago(12), t.ago(9)), ('1', t.ago(32), t.ago(29)), ('1', t.ago(22), t.ago(19));
    PERFORM idempotency_compact_late_transactions();
    INSERT INTO t.expected
    SELECT request_key, COALESCE(fate, state), CASE WHEN fate = 'gone' THEN visible_at ELSE completed_at END
      FROM idempotency_record,
           LATERAL (SELECT CASE WHEN state = 'gone' THEN completed_at ELSE idempotency_visible_at(xmin, completed_at) END) AS v (visible_at),
           idempotency_fate(state, visible_at, t.ago(10), t.ago(30)) AS fate;
END $$;
CREATE VIEW t.difference AS
    SELECT request_key, e.state AS expected, r.state AS actual, r.completed_at - e.at AS later
      FROM t.expected AS e LEFT JOIN idempotency_record AS r USING (request_key)
     WHERE e.state <> COALESCE(r.state, 'deleted') OR e.at <> r.completed_at;

CALL t.fill();
SELECT state, count(*) > 0 AS is_expected FROM t.expected GROUP BY 1 ORDER BY 1;
CALL purge_idempotency(1000);
TABLE t.difference;

CALL t.fill();
CALL purge_idempotency(3);
TABLE t.difference;
