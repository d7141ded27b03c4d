-- Tables and indexes are rebuilt between calls, also within one transaction. Results stay correct, and
-- the access path stays the same.
\i tests/regress/helpers/start.psql
\i tests/regress/helpers/without_views.psql
INSERT INTO account SELECT n, 1000 FROM generate_series(1, 50) AS n;
SET idempotency.table_access = 'auto';
CREATE SEQUENCE t.n;
CREATE FUNCTION t.pay(request jsonb) RETURNS jsonb LANGUAGE sql AS
    'UPDATE account SET balance = balance - 3 WHERE account_id = 1 RETURNING to_jsonb(balance)';
-- Makes first calls, retries them, and retries the oldest keys. Checks the results, and returns the access paths used.
CREATE FUNCTION t.calls() RETURNS text LANGUAGE plpgsql AS $$
DECLARE
    n bigint := nextval('t.n');
    before bigint := (SELECT balance FROM account WHERE account_id = 1);
    id uuid := lpad(n::text, 32, '0')::uuid;
    ways text[];
    state text;
BEGIN
    FOR round IN 1..2 LOOP
        ASSERT debit_once(1, 'k' || n, 1) = jsonb_build_object('balance', before - 1), 'debit';
        ways := ways || idempotency_last_table_access();
        ASSERT consume_once('s', id, 1, 2, '{"a": 1}') IS NOT DISTINCT FROM CASE round WHEN 1 THEN before + 1 END, 'consume';
        ways := ways || idempotency_last_table_access();
        ASSERT (SELECT response = to_jsonb(before - 2) AND replayed = (round = 2) FROM run_once('s', 'pay:v1', 'k' || n, '{}', 't.pay(jsonb)')), 'run';
        ways := ways || idempotency_last_table_access();
    END LOOP;
    ASSERT debit_once(1, 'k1', 1) = '{"balance": 999}', 'old debit';
    ASSERT consume_once('s', lpad('1', 32, '0')::uuid, 1, 2, '{"a": 1}') IS NULL, 'old message';
    ASSERT (SELECT response = '998' FROM run_once('s', 'pay:v1', 'k1', '{}', 't.pay(jsonb)')), 'old run';
    ASSERT (SELECT balance FROM account WHERE account_id = 1) = before - 2, 'balance';
    RETURN (SELECT string_agg(DISTINCT w, ' ') FROM unnest(ways) AS w);
END $$;
SELECT t.calls();
-- Direct access continues after REINDEX, VACUUM FULL, CLUSTER and storage changes outside a transaction.
REINDEX TABLE account;
REINDEX TABLE request_result;
REINDEX TABLE processed_message;
REINDEX TABLE idempotency_record;
SELECT t.calls();
REINDEX TABLE CONCURRENTLY account;
REINDEX TABLE CONCURRENTLY request_result;
REINDEX TABLE CONCURRENTLY processed_message;
REINDEX TABLE CONCURRENTLY idempotency_record;
SELECT t.calls();
REINDEX INDEX CONCURRENTLY idempotency_record_unfinished_idx;
SELECT t.calls();
VACUUM FULL account;
SELECT t.calls();
VACUUM FULL request_result, processed_message, idempotency_record;
SELECT t.calls();
CLUSTER account USING account_pkey;
CLUSTER request_result USING request_result_pkey;
CLUSTER processed_message USING processed_message_pkey;
CLUSTER idempotency_record USING idempotency_record_pkey;
SELECT t.calls();
CLUSTER;
SELECT t.calls();
VACUUM (FREEZE, ANALYZE) account, request_result, processed_message, idempotency_record;
SELECT t.calls();
ALTER TABLE account SET (fillfactor = 50);
ALTER TABLE request_result ALTER COLUMN request SET STORAGE EXTERNAL;
ALTER TABLE idempotency_record REPLICA IDENTITY FULL;
ALTER TABLE processed_message SET WITHOUT CLUSTER;
SELECT t.calls();
-- It continues after ALTER TABLE rewrites a table without changing its columns.
ALTER TABLE account ALTER COLUMN balance TYPE bigint USING balance + 0;
ALTER TABLE request_result ALTER COLUMN request_key TYPE text COLLATE "C" USING request_key || '';
SELECT t.calls();
ALTER TABLE idempotency_record SET UNLOGGED;
ALTER TABLE idempotency_record SET LOGGED;
SELECT t.calls();
-- It continues after a primary key is moved to another index, or recreated.
SET client_min_messages = error;
CREATE UNIQUE INDEX another ON processed_message (subscriber, message_id);
ALTER TABLE processed_message DROP CONSTRAINT processed_message_pkey,
    ADD CONSTRAINT processed_message_pkey PRIMARY KEY USING INDEX another;
ALTER TABLE idempotency_record DROP CONSTRAINT idempotency_record_pkey,
    ADD CONSTRAINT idempotency_record_pkey PRIMARY KEY (scope, operation, request_key);
RESET client_min_messages;
SELECT t.calls();
-- A primary key with its columns in another order still works, through SPI.
ALTER TABLE request_result DROP CONSTRAINT request_result_pkey,
    ADD CONSTRAINT request_result_pkey PRIMARY KEY (request_key, operation, account_id);
SELECT t.calls();
ALTER TABLE request_result DROP CONSTRAINT request_result_pkey,
    ADD CONSTRAINT request_result_pkey PRIMARY KEY (account_id, operation, request_key);
SELECT t.calls();

-- It continues when the tables are rebuilt in a transaction that has uncommitted records.
BEGIN;
SELECT t.calls();
REINDEX TABLE account;
REINDEX TABLE request_result;
SELECT t.calls();
REINDEX TABLE processed_message;
REINDEX TABLE idempotency_record;
SELECT t.calls();
CLUSTER account USING account_pkey;
CLUSTER request_result USING request_result_pkey;
CLUSTER processed_message USING processed_message_pkey;
CLUSTER idempotency_record USING idempotency_record_pkey;
SELECT t.calls();
SAVEPOINT s;
ALTER TABLE account ALTER COLUMN balance TYPE bigint USING balance + 1000;
SELECT t.calls();
ROLLBACK TO s;
SELECT t.calls();
-- Recreate a primary key over the uncommitted records.
ALTER TABLE request_result DROP CONSTRAINT request_result_pkey,
    ADD CONSTRAINT request_result_pkey PRIMARY KEY (account_id, operation, request_key);
SELECT t.calls();
COMMIT;
SELECT t.calls();
-- It continues after a rebuild is rolled back.
BEGIN;
SELECT t.calls();
CLUSTER account USING account_pkey;
CLUSTER idempotency_record USING idempotency_record_pkey;
SELECT t.calls();
ROLLBACK;
SELECT t.calls();

-- If an effect rebuilds or alters its own record's table, the response is still stored in that record.
CREATE TABLE seen (n bigint GENERATED ALWAYS AS IDENTITY, state text);
CREATE FUNCTION t.see() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO seen (state) VALUES (coalesce(to_jsonb(NEW) ->> 'state', TG_TABLE_NAME));
    RETURN NEW;
END $$;
CREATE FUNCTION t.change(request jsonb) RETURNS jsonb LANGUAGE plpgsql AS $$
BEGIN
    EXECUTE request #>> '{}';
    RETURN to_jsonb(debit_once(1, request #>> '{}', 1) IS NOT NULL);
END $$;
CREATE FUNCTION t.changes(command text) RETURNS text LANGUAGE sql AS $$
    SELECT concat_ws(' ', r.state, r.replayed, r.response) FROM run_once('s', 'change:v1', md5(command), to_jsonb(command), 't.change(jsonb)') AS r
$$;
SELECT t.changes('CLUSTER idempotency_record USING idempotency_record_pkey');
-- CLUSTER moves the reserved row to another row's former location. Each response still ends up under its own key.
CREATE FUNCTION t.tidy(request jsonb) RETURNS jsonb LANGUAGE plpgsql AS $$
BEGIN
    CLUSTER idempotency_record USING idempotency_record_pkey;
    RETURN '"of a"';
END $$;
SELECT state FROM run_sql_once('z', 'job:v1', 'old', '{}', $$SELECT '"of z"'::jsonb$$);
CLUSTER idempotency_record USING idempotency_record_pkey;
SELECT state FROM run_once('a', 'job:v1', 'tonight', '{}', 't.tidy(jsonb)');
SELECT scope, state, response FROM idempotency_record WHERE operation = 'job:v1' ORDER BY scope;
SELECT t.changes('REINDEX TABLE idempotency_record');
SELECT t.changes('ALTER TABLE idempotency_record ADD COLUMN extra text DEFAULT ''x''');
SELECT t.changes('ALTER TABLE idempotency_record DROP COLUMN extra');
SELECT t.changes('CREATE TRIGGER see AFTER UPDATE ON idempotency_record FOR EACH ROW EXECUTE FUNCTION t.see()');
SELECT t.changes('DROP TRIGGER see ON idempotency_record');
SELECT t.changes('CREATE TRIGGER see BEFORE UPDATE ON account FOR EACH ROW EXECUTE FUNCTION t.see()');
SELECT t.calls();
SELECT t.changes('ALTER TABLE request_result ADD COLUMN extra int');
SELECT t.calls();
SELECT t.changes('ALTER TABLE request_result DROP COLUMN extra');
SELECT t.changes('DROP TRIGGER see ON account');
SELECT t.calls();
SELECT state, count(*) FROM seen GROUP BY state ORDER BY state;
SELECT * FROM (SELECT count(*) FROM request_result) AS r, (SELECT count(DISTINCT debit_once(1, request_key, 1)) FROM request_result) AS again;
