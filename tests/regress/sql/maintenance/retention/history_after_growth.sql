-- A session has purged while the tables were small. After they have grown, its batch reads only its own history.
\i tests/regress/helpers/start.psql
SELECT FROM configure_operation('a:v1', '{"retention": "1 day"}');
CREATE PROCEDURE t.fill(attempts int) LANGUAGE sql AS $$
    WITH new AS (
        INSERT INTO idempotency_record (scope, operation, request_key, state, completed_at, attempt)
        SELECT 's', 'a:v1', md5(n || ' of ' || attempts), 'completed', '2001-01-01', 1 FROM generate_series(1, attempts) AS n
        RETURNING *)
    INSERT INTO idempotency_attempt_history (scope, operation, request_key, attempt, event, role, login_role)
    SELECT scope, operation, request_key, 1, 'completed', 'r', 'r' FROM new
$$;
CALL t.fill(30);
ANALYZE idempotency_record, idempotency_attempt_history;
CALL purge_idempotency(1);
BEGIN;
CALL t.fill(3000);
SELECT pg_stat_get_xact_tuples_returned('idempotency_attempt_history_pkey'::regclass) AS before \gset
SELECT purge_idempotency_batch(10);
SELECT pg_stat_get_xact_tuples_returned('idempotency_attempt_history_pkey'::regclass) - :before < 100 AS read_few;
SELECT count(*) AS history FROM idempotency_attempt_history;
ROLLBACK;
