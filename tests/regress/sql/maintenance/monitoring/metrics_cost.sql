-- An incident leaves many first runs without an outcome. The metrics read the history only for attempts that were
-- released or repeated.
\i tests/regress/helpers/start.psql
\i tests/regress/helpers/attempts.psql
\i tests/regress/helpers/histories.psql
SELECT configure_operation('pay:v1', '{"repeatable": true}');
CREATE PROCEDURE scrape(OUT running int8, OUT stale int8, OUT unknown int8, OUT hours int4, OUT history_scans int8)
LANGUAGE plpgsql AS $$
DECLARE
    scans CONSTANT text := 'SELECT seq_scan + idx_scan FROM pg_stat_xact_user_tables WHERE relname = ''idempotency_attempt_history''';
    earlier int8;
BEGIN
    EXECUTE scans INTO earlier;
    SELECT running_attempts, stale_attempts, unknown_attempts, floor(unsettled_age_seconds / 3600)
      INTO running, stale, unknown, hours FROM idempotency_metrics WHERE operation = 'pay:v1';
    EXECUTE scans INTO history_scans;
    history_scans := history_scans - earlier;
END $$;

CALL t.play('{run, expire, unknown}');
CALL scrape(NULL, NULL, NULL, NULL, NULL);
-- The history shows that "release" is settled and "retry" is not, and when the first run of a repeated attempt began.
CALL t.play('{release, retry, retry hour unknown}');
CALL scrape(NULL, NULL, NULL, NULL, NULL);
