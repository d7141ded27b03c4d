-- Each record becomes a tombstone after the retention of its own operation, and is deleted after that operation's
-- tombstone_retention. No two of these intervals or their sums are equal, and the test purges once a day.
\i tests/regress/helpers/start.psql
\i tests/regress/helpers/time.psql
SELECT FROM configure_operation('debit:v1', '{"retention": "2 days", "tombstone_retention": "8 days", "retry_window": "1 day"}') AS debit,
            configure_operation('consume:v1', '{"retention": "3 days", "tombstone_retention": "9 days", "retry_window": "1 day"}') AS credit,
            configure_operation('accept:v1', '{"retention": "4 days", "tombstone_retention": "11 days", "retry_window": "1 day"}') AS message,
            configure_operation('request:v1', '{"retention": "5 days", "tombstone_retention": "13 days", "retry_window": "1 day"}') AS request,
            configure_operation('mail:v1', '{"retention": "6 days", "tombstone_retention": "14 days", "retry_window": "1 day", "reconcile": false}') AS mail,
            configure_operation('text:v1', '{"retention": "7 days", "tombstone_retention": "16 days", "retry_window": "1 day", "reconcile": false}') AS text;
INSERT INTO account VALUES (1, 100);
SELECT debit_once(1, 'k', 1), consume_once('s', md5('')::uuid, 1, 1), accept_message('s', 'k');
SELECT state FROM run_sql_once('s', 'request:v1', 'k', '1', 'SELECT 1');
-- These two attempts stay unfinished, so their retention counts from the end of the lease.
SELECT state FROM unnest('{mail:v1,text:v1}'::text[]) AS o, begin_attempt('s', o, 'k', '1', '1 microsecond');

CREATE TABLE t.seen (day int, operation text, event text);
DO $$
BEGIN
    FOR day IN 1..24 LOOP
        UPDATE request_result SET created_at = created_at - interval '24 hours';
        UPDATE processed_message SET processed_at = processed_at - interval '24 hours';
        UPDATE accepted_message SET accepted_at = accepted_at - interval '24 hours';
        COMMIT;
        PERFORM t.pass('1 day');
        COMMIT;
        INSERT INTO t.seen SELECT day, operation, 'counted' FROM idempotency_estimate WHERE expired_records > 0;
        INSERT INTO t.seen SELECT day, operation, 'expired' FROM idempotency_keys WHERE idempotency_is_expired(operation, state, completed_at);
        PERFORM purge_idempotency_batch(1000);
        INSERT INTO t.seen SELECT day, operation, state FROM idempotency_keys;
        COMMIT;
    END LOOP;
END $$;

-- The last two columns have the days on which a finished record or a tombstone was due before the purge.
SELECT operation, min(day) FILTER (WHERE event = 'gone') AS tombstone_on, max(day) FILTER (WHERE event = 'gone') + 1 AS deleted_on,
       array_agg(day ORDER BY day) FILTER (WHERE event = 'counted') AS in_the_estimate,
       array_agg(day ORDER BY day) FILTER (WHERE event = 'expired') AS is_expired
  FROM t.seen GROUP BY operation ORDER BY tombstone_on;

-- If the first purge comes late, an unfinished attempt leaves a tombstone only until both intervals have passed.
SELECT count(begin_attempt('late', o, days::text, '1')) FROM unnest('{mail:v1,text:v1}'::text[]) AS o, generate_series(19, 23) AS days;
UPDATE idempotency_record SET lease_until = now() - request_key::int * interval '24 hours', created_at = now() - interval '30 days';
DELETE FROM idempotency_attempt_history;
DELETE FROM idempotency_late_transaction;
SELECT purge_idempotency_batch(1000);
SELECT operation, state, array_agg(request_key ORDER BY request_key) AS days FROM idempotency_keys GROUP BY 1, 2 ORDER BY 1, 2;
