-- Purging in batches. A batch purges exactly the requested number of records, takes the tables in turn, and continues
-- where the previous batch stopped. A canceled purge keeps its progress.
\i tests/regress/helpers/start.psql
INSERT INTO account VALUES (1, 1000000);
SELECT configure_operation('debit:v1', '{"retention": "30 days"}'), configure_operation('accept:v1', '{"retention": "30 days"}');
INSERT INTO request_result (account_id, operation, request_key, request, response, created_at)
SELECT 1, 'debit:v1', n, '{"amount": 1}', '{"balance": 1}', now() - CASE WHEN n % 10 = 0 THEN '1 day' ELSE '31 days' END::interval
  FROM generate_series(1, 10000) AS n;
INSERT INTO accepted_message (subscriber, message_id, accepted_at) SELECT 's', n, now() - interval '31 days' FROM generate_series(1, 1000) AS n;
CREATE VIEW t.due AS SELECT (SELECT count(*) FROM request_result WHERE created_at < now() - interval '30 days') AS debits,
                            (SELECT count(*) FROM accepted_message) AS messages,
                            (SELECT count(*) FROM request_result WHERE created_at > now() - interval '30 days') AS fresh;

SELECT purge_idempotency_batch(1), purge_idempotency_batch(10), purge_idempotency_batch(489);
SELECT debits + messages AS left, fresh FROM t.due;
-- Both tables have been partly purged, so neither waits for the other to finish.
SELECT debits < 9000 AS debits, messages < 1000 AS messages FROM t.due;
SELECT purge_idempotency_batch(2000);
CALL purge_idempotency(100, max_rows => 250);
-- However short time_limit is, each call purges one batch of one table. The next call takes the next table.
SET client_min_messages = warning;
CALL purge_idempotency(10, time_limit => '1 microsecond');
CALL purge_idempotency(10, time_limit => '1 microsecond');
CALL purge_idempotency(10, time_limit => '1 microsecond');
CALL purge_idempotency(10, time_limit => '1 microsecond');
RESET client_min_messages;
SELECT debits + messages AS left FROM t.due;

-- A statement timeout interrupts the purge. The committed batches stay purged, and the next call finishes the work.
CREATE FUNCTION t.stop() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM pg_sleep(60); RETURN NULL; END $$;
CREATE TRIGGER stop BEFORE DELETE ON request_result FOR EACH ROW WHEN (OLD.request_key = '9999') EXECUTE FUNCTION t.stop();
SET statement_timeout = '700ms';
CALL purge_idempotency(500);
RESET statement_timeout;
SELECT debits + messages < 7150 AS has_purged, debits > 0 AS not_all FROM t.due;
SELECT bool_or(blocks_read > 0 AND finished_at IS NULL) AS will_go_on FROM idempotency_purge_progress;
DROP TRIGGER stop ON request_result;
SET client_min_messages = warning;
CALL purge_idempotency(500);
RESET client_min_messages;
SELECT * FROM t.due;
CALL purge_idempotency();

-- Records whose deletion a trigger suppresses are skipped, and do not stall the purge.
CREATE FUNCTION t.keep() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RETURN NULL; END $$;
CREATE TRIGGER keep BEFORE DELETE ON request_result FOR EACH ROW WHEN (OLD.request_key::int <= 100) EXECUTE FUNCTION t.keep();
UPDATE request_result SET created_at = now() - interval '31 days';
SET client_min_messages = warning;
CALL purge_idempotency(20);
RESET client_min_messages;
SELECT count(*) FROM request_result;
DROP TRIGGER keep ON request_result;
SELECT purge_idempotency_batch(2147483647);

-- A purge terminates even if a trigger inserts an expired record for each one that is deleted.
CREATE FUNCTION t.more() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO public.accepted_message (subscriber, message_id, accepted_at)
        VALUES ('more', gen_random_uuid(), now() - interval '31 days');
    RETURN OLD;
END $$;
CREATE TRIGGER more BEFORE DELETE ON accepted_message FOR EACH ROW EXECUTE FUNCTION t.more();
INSERT INTO accepted_message (subscriber, message_id, accepted_at) SELECT 's', n, now() - interval '31 days' FROM generate_series(1, 300) AS n;
SET client_min_messages = warning;
CALL purge_idempotency(7);
SELECT purge_idempotency_batch(2000) < 2000 AS ended;
RESET client_min_messages;
DROP TRIGGER more ON accepted_message;
SELECT purge_idempotency_batch(2000) AS as_many_as_ever;

-- An added index on the timestamp does not change the scan order, which could make small batches miss records.
DELETE FROM accepted_message;
INSERT INTO accepted_message (subscriber, message_id, accepted_at) SELECT 'i', n, now() - interval '31 days' - n * interval '1 hour' FROM generate_series(1, 500) AS n;
CREATE INDEX accepted_message_time ON accepted_message (accepted_at);
ANALYZE accepted_message;
SET random_page_cost = 0.0001;
SET enable_seqscan = off;
SET enable_tidscan = off;
SET client_min_messages = warning;
CALL purge_idempotency(7);
RESET client_min_messages;
RESET random_page_cost;
RESET enable_seqscan;
RESET enable_tidscan;
SELECT count(*) FROM accepted_message;
DROP INDEX accepted_message_time;

-- purge_idempotency_batch() can run in a transaction. purge_idempotency() commits, so it fails there with 25001.
SELECT debit_once(1, 'old', 1);
UPDATE request_result SET created_at = now() - interval '31 days';
BEGIN;
SELECT purge_idempotency_batch(10);
ROLLBACK;
BEGIN;
CALL purge_idempotency();
ROLLBACK;
CREATE FUNCTION t.call() RETURNS void LANGUAGE plpgsql AS $$ BEGIN CALL purge_idempotency(); END $$;
SELECT t.call();
DO $$ BEGIN CALL purge_idempotency(); EXCEPTION WHEN division_by_zero THEN NULL; END $$;
SELECT code, reason, message, hint FROM t.attempt('CALL purge_idempotency()');
SELECT count(*) FROM request_result;
-- The procedure works with a SERIALIZABLE default and in a DO block, and leaves synchronous_commit unchanged.
SET default_transaction_isolation = serializable;
CALL purge_idempotency();
SHOW synchronous_commit;
RESET default_transaction_isolation;
SELECT count(*) FROM request_result;
DO $$ BEGIN CALL purge_idempotency(); END $$;
-- Code that follows the procedure in a DO block runs in a new transaction, with the session's settings.
SET default_transaction_isolation = serializable;
DO $$ BEGIN
    CALL purge_idempotency();
    RAISE NOTICE '%, %, %', current_setting('synchronous_commit'), current_setting('transaction_isolation'), pg_current_xact_id_if_assigned() IS NULL;
END $$;
RESET default_transaction_isolation;
-- Whatever the default, the deletions run at READ COMMITTED, where they cause no serialization failure.
SELECT accept_message('s', 'level');
UPDATE accepted_message SET accepted_at = now() - interval '100 days';
SELECT FROM configure_operation('accept:v1', '{"retention": "30 days"}');
CREATE FUNCTION t.report_level() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN RAISE NOTICE 'deleted at %', current_setting('transaction_isolation'); RETURN NULL; END $$;
CREATE TRIGGER report_level AFTER DELETE ON accepted_message FOR EACH ROW EXECUTE FUNCTION t.report_level();
SET default_transaction_isolation = serializable;
CALL purge_idempotency();
RESET default_transaction_isolation;
DROP TRIGGER report_level ON accepted_message;
SET default_transaction_read_only = on;
CALL purge_idempotency();
SELECT purge_idempotency_batch(1);
RESET default_transaction_read_only;

SELECT s, a.code, a.message FROM unnest('{NULL,0,-1}'::text[]) AS n, LATERAL (VALUES (format('SELECT purge_idempotency_batch(%s)', coalesce(n, 'NULL')))) AS v (s),
       t.attempt(s) AS a;
CALL purge_idempotency(NULL);
CALL purge_idempotency(0);
CALL purge_idempotency(max_rows => 0);
CALL purge_idempotency(time_limit => '0');
CALL purge_idempotency(time_limit => '1 hour');
