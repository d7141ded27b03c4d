-- For each alert, an operation just beyond its threshold and one just within it. test_alerts.py lists the expected
-- alerts, and lowers the thresholds for the number of records and for a prepared transaction.
SET search_path = idempotency;
-- The history is append-only, and this script backdates it.
ALTER TABLE idempotency_attempt_history DISABLE TRIGGER USER;

-- Attempts whose lease ended that long ago. An unknown attempt has failed, and a stale one has crashed.
CREATE PROCEDURE pg_temp.attempts(name text, number int, outcome text, age interval) LANGUAGE plpgsql AS $$
BEGIN
    FOR i IN 1..number LOOP
        DECLARE
            key text := outcome || age || i;
            owner uuid := (begin_attempt('shop', name, key, '{}')).token;
        BEGIN
            COMMIT;
            IF outcome = 'unknown' THEN PERFORM fail_attempt('shop', name, key, owner); END IF;
            IF outcome = 'released' THEN PERFORM release_attempt('shop', name, key, owner); END IF;
            UPDATE idempotency_record SET lease_until = now() - age
             WHERE operation = name AND request_key = key AND lease_until <> '-infinity';
            UPDATE idempotency_attempt_history SET happened_at = happened_at - age
             WHERE operation = name AND request_key = key;
        END;
    END LOOP;
END $$;

CREATE PROCEDURE pg_temp.records(name text, number int, age interval) LANGUAGE sql AS $$
    SELECT run_sql_once('shop', name, i::text, '{}', 'SELECT 1') FROM generate_series(1, number) AS i;
    UPDATE idempotency_record SET created_at = now() - age, completed_at = now() - age WHERE operation = name;
$$;

SELECT configure_operation(name || ':v1', '{"retention": "10 days"}')
  FROM unnest('{charge,released,unpurged,expired,limited,late,timely}'::text[]) AS name;
SELECT configure_operation('unreconciled:v1', '{"retention": "10 days", "reconcile": false}');

CALL pg_temp.attempts('charge:v1', 1, 'unknown', '16 minutes');
CALL pg_temp.attempts('eleven:v1', 6, 'unknown', '0');
CALL pg_temp.attempts('eleven:v1', 5, 'stale', '0');
CALL pg_temp.attempts('ten:v1', 10, 'stale', '5 minutes');
CALL pg_temp.attempts('crashed:v1', 1, 'stale', '16 minutes');
CALL pg_temp.attempts('released:v1', 1, 'released', '11 days');
CALL pg_temp.attempts('unreconciled:v1', 11, 'unknown', '1 hour');
CALL pg_temp.attempts('unreconciled:v1', 11, 'stale', '1 hour');

CALL pg_temp.records('unpurged:v1', 1, '12 days 1 hour');
CALL pg_temp.records('expired:v1', 1, '11 days 23 hours');
CALL pg_temp.records('unlimited:v1', 51, '0');
CALL pg_temp.records('small:v1', 50, '0');
CALL pg_temp.records('limited:v1', 51, '0');
CALL pg_temp.records('late:v1', 1, '8 days 1 hour');
CALL pg_temp.records('timely:v1', 1, '7 days 23 hours');
SELECT run_sql_once('shop', name || ':v1', '1', '{}', 'SELECT 1') FROM unnest('{late,timely}'::text[]) AS name;

INSERT INTO public.recovery_jobs
VALUES ('stopped:v1', now() - interval '16 minutes'), ('charge:v1', now() - interval '5 minutes');

BEGIN;
SELECT run_sql_once('shop', 'prepared:v1', '1', '{}', 'SELECT 1');
PREPARE TRANSACTION 'alerts';
