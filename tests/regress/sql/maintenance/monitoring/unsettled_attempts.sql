-- A released attempt needs attention if any owner since the last reconciliation may have called the provider.
\i tests/regress/helpers/start.psql
SELECT configure_operation('pay:v1', '{"repeatable": true}');
-- Each word of the key is how one owner ends its attempt.
DO $$
DECLARE
    key text;
    step text;
    held uuid;
BEGIN
    FOREACH key IN ARRAY '{release,release release,retry,retry release,expire release,retry reconcile,retry reconcile release,reconcile retry,retry run}'::text[] LOOP
        FOREACH step IN ARRAY string_to_array(key, ' ') LOOP
            SELECT token INTO held FROM begin_attempt('s', 'pay:v1', key, '1', lease => '1 hour');
            COMMIT;
            CASE step
            WHEN 'release' THEN PERFORM release_attempt('s', 'pay:v1', key, held);
            WHEN 'retry' THEN PERFORM retry_attempt('s', 'pay:v1', key, held);
            WHEN 'expire' THEN UPDATE idempotency_record SET lease_until = now() - interval '1 hour' WHERE request_key = key;
            WHEN 'reconcile' THEN
                PERFORM mark_attempt_unknown('s', 'pay:v1', key, held, 'timeout');
                PERFORM reconcile_attempt('s', 'pay:v1', key, 'retry', note => 'not charged');
            ELSE
            END CASE;
            COMMIT;
        END LOOP;
    END LOOP;
END $$;
CREATE ROLE idempotency_test_reader;
SELECT grant_idempotency('idempotency_test_reader', 'read', scopes => '{*}');
SET ROLE idempotency_test_reader;
SELECT request_key, kind, since > now() - interval '1 hour' AS recent, split_part(situation, '.', 1) AS situation FROM idempotency_attention ORDER BY 1;
SELECT running_attempts, stale_attempts, unsettled_age_seconds BETWEEN 1e-6 AND 3600 AS has_age FROM idempotency_metrics WHERE operation = 'pay:v1';
SELECT explain_request('s', 'pay:v1', 'retry release');
RESET ROLE;

-- Without a history, no released attempt is known to be settled.
BEGIN;
DELETE FROM idempotency_attempt_history;
SELECT count(*), count(since) FROM idempotency_attention;
ROLLBACK;
