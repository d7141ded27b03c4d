-- Attempts use direct access, maintain every index, and fall back to SQL when one of their tables was changed.
\i tests/regress/helpers/start.psql
SET idempotency.table_access = auto;
SET idempotency.transactional_tests = on;
CREATE TABLE t.begun AS SELECT n, a.* FROM generate_series(1, 300) AS n, begin_attempt('s', 'pay:v1', n::text, '{}') AS a;
SELECT idempotency_last_table_access();
SELECT count(*) FROM t.begun AS b, renew_attempt('s', 'pay:v1', b.request_key, b.token, '2 days') WHERE n <= 200;
SELECT count(*) FROM t.begun AS b, complete_attempt('s', 'pay:v1', b.request_key, b.token, '1') WHERE n <= 50;
SELECT idempotency_last_table_access();
SET enable_seqscan = off;
SELECT count(*) FROM idempotency_record WHERE operation = 'pay:v1' AND lease_until > now() + interval '1 day';
RESET enable_seqscan;
CREATE EXTENSION amcheck;
SELECT bt_index_parent_check(i, heapallindexed => true)
  FROM unnest('{idempotency_record_pkey,idempotency_record_unfinished_idx,idempotency_attempt_history_pkey}'::regclass[]) AS i;

-- Applies a change, performs an attempt, returns its access path or SQLSTATE, and rolls back.
CREATE FUNCTION t.after(change text) RETURNS text LANGUAGE plpgsql AS $$
BEGIN
    EXECUTE change;
    PERFORM complete_attempt('s', 'pay:v1', 'k', (begin_attempt('s', 'pay:v1', 'k', '{}')).token, '1');
    RAISE USING MESSAGE = idempotency_last_table_access();
EXCEPTION
    WHEN raise_exception THEN RETURN SQLERRM;
    WHEN OTHERS THEN RETURN SQLSTATE;
END $$;
SELECT what, t.after(change) FROM (VALUES
    ('no change', 'SELECT'),
    ('rebuilt indexes', 'REINDEX TABLE idempotency_record'),
    ('no lease index', 'DROP INDEX idempotency_record_unfinished_idx'),
    ('BRIN lease index', 'DROP INDEX idempotency_record_unfinished_idx; CREATE INDEX idempotency_record_unfinished_idx
        ON idempotency_record USING brin (operation, lease_until) WHERE lease_until IS NOT NULL'),
    ('history index', 'CREATE INDEX ON idempotency_attempt_history (event)'),
    ('history CHECK', $$ALTER TABLE idempotency_attempt_history ADD CHECK (request_key <> 'k')$$),
    ('history trigger on INSERT', 'CREATE OR REPLACE TRIGGER idempotency_attempt_history_changed
        BEFORE INSERT ON idempotency_attempt_history FOR EACH ROW EXECUTE FUNCTION idempotency_refuse_change()'),
    ('secret of another type', 'ALTER TABLE idempotency_provider_secret ALTER secret DROP DEFAULT, ALTER secret TYPE int USING 1'),
    ('secret without a key', 'ALTER TABLE idempotency_provider_secret DROP CONSTRAINT idempotency_provider_secret_pkey'),
    ('owner that may not read xmin', (SELECT format('CREATE ROLE idempotency_test_owner;
        ALTER TABLE idempotency_record OWNER TO idempotency_test_owner;
        REVOKE SELECT ON idempotency_record FROM idempotency_test_owner;
        GRANT SELECT (%s) ON idempotency_record TO idempotency_test_owner', string_agg(attname, ', '))
        FROM pg_attribute WHERE attrelid = 'idempotency_record'::regclass AND attnum > 0)),
    ('no secret', 'DELETE FROM idempotency_provider_secret')) AS v (what, change);
