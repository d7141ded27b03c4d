-- With plan_cache_mode = force_custom_plan, the extension's statements still use their index plans. A new plan for a
-- small table would scan all of it, which at SERIALIZABLE would conflict with every other key.
\i tests/regress/helpers/start.psql
\pset format unaligned
\pset tuples_only on
SET plan_cache_mode = force_custom_plan;
INSERT INTO account VALUES (1, 1000);
SELECT configure_operation('test:v1', '{}');
CREATE FUNCTION calls(key text) RETURNS SETOF text LANGUAGE plpgsql AS $$
BEGIN
    RETURN NEXT debit_once(1, key, 1);
    RETURN NEXT debit_once(1, key, 1);
    RETURN NEXT consume_once('s', md5(key)::uuid, 1, 1);
    RETURN NEXT coalesce(consume_once('s', md5(key)::uuid, 1, 1), 0);
    RETURN NEXT accept_message('s', key, '{"n": 1}');
    RETURN NEXT accept_message('s', key, '{"n": 1}');
    RETURN QUERY SELECT verdict FROM accept_messages('s', ARRAY[key, key || ' 2']);
    RETURN QUERY SELECT state FROM run_sql_once('s', 'test:v1', key, '1', 'SELECT 1');
    RETURN QUERY SELECT replayed::text FROM run_sql_once('s', 'test:v1', key, '1', 'SELECT 1');
    RETURN QUERY SELECT state FROM abandon_request('s', 'test:v1', key || ' 2');
END $$;
SELECT string_agg(c, ' ') FROM calls('before') AS c;
-- Drop the foreign keys, whose checks PostgreSQL plans itself. The calls then take no relation-level predicate lock.
ALTER TABLE request_result DROP CONSTRAINT request_result_account_id_fkey;
ALTER TABLE processed_message DROP CONSTRAINT processed_message_account_id_fkey;
VACUUM ANALYZE;
BEGIN ISOLATION LEVEL SERIALIZABLE;
SELECT string_agg(c, ' ') FROM calls('serializable') AS c;
SELECT locktype = 'relation' AS "of all of it", array_agg(relation::regclass) FILTER (WHERE locktype = 'relation')
  FROM pg_locks WHERE mode = 'SIReadLock' AND pid = pg_backend_pid() GROUP BY 1;
COMMIT;
-- A trigger sees the session's plan_cache_mode, and its own change to that setting persists.
CREATE FUNCTION set_it() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    RAISE NOTICE '% of %: %', TG_OP, TG_TABLE_NAME, current_setting('plan_cache_mode');
    PERFORM set_config('plan_cache_mode', 'force_generic_plan', false);
    RETURN NEW;
END $$;
CREATE TRIGGER before BEFORE INSERT ON request_result FOR EACH ROW EXECUTE FUNCTION set_it();
SELECT debit_once(1, 'trigger', 1);
SHOW plan_cache_mode;
-- The setting also works with statements that return no rows: those for attempt history and late transactions.
SET plan_cache_mode = force_custom_plan;
ALTER TABLE request_result DISABLE TRIGGER before;
SELECT state FROM begin_attempt('s', 'test:v1', 'attempt', '1');
DELETE FROM idempotency_late_transaction;
BEGIN;
SELECT state FROM run_sql_once('s', 'test:v1', 'late', '1', 'SELECT 1');
SELECT FROM pg_sleep(1.05);
COMMIT;
SELECT count(*) FROM idempotency_late_transaction;
