-- Calls use the index even if their statements were planned on empty tables. A hand-written function
-- keeps scanning its whole table.
\i tests/regress/helpers/start.psql
CREATE TABLE result (key text COLLATE "C" PRIMARY KEY, response jsonb NOT NULL) WITH (autovacuum_enabled = off);
INSERT INTO account VALUES (1, 1000000);
VACUUM ANALYZE;
CREATE FUNCTION by_hand(k text) RETURNS jsonb LANGUAGE plpgsql AS $$
DECLARE
    answer jsonb;
BEGIN
    INSERT INTO result VALUES (k, 'null') ON CONFLICT DO NOTHING;
    UPDATE result SET response = to_jsonb(k) WHERE key = k RETURNING response INTO answer;
    RETURN answer;
END $$;
SELECT count(by_hand(n::text)) FROM generate_series(1, 1000) AS n;
SELECT count(debit_once(1, n::text, 1)) FROM generate_series(1, 1000) AS n;
SELECT count(consume_once('s', md5(n::text)::uuid, 1, 1)) FROM generate_series(1, 1000) AS n;
SELECT count(o.state) FROM generate_series(1, 1000) AS n, run_sql_once('s', 'test:v1', n::text, '1', 'SELECT 1') AS o;
-- Retries use the index too.
SELECT count(debit_once(1, n::text, 1)) FROM generate_series(1, 1000) AS n;
SELECT pg_stat_force_next_flush();
SELECT relname, seq_tup_read > 100000 AS "reads all of it" FROM pg_stat_user_tables
 WHERE relname IN ('result', 'request_result', 'processed_message', 'idempotency_record') ORDER BY relname;
