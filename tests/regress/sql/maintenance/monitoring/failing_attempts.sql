-- The age of an attempt counts from its first run since the last verdict, so retries do not hide it from the alerts.
\i tests/regress/helpers/start.psql
\i tests/regress/helpers/histories.psql
SELECT FROM configure_operation('pay:v1', '{"repeatable": true}');
CREATE VIEW t.listed AS
    SELECT r.request_key, a.kind, round(date_part('epoch', now() - a.since) / 3600) AS hours
      FROM idempotency_record AS r LEFT JOIN idempotency_attention AS a USING (request_key) ORDER BY 1;
CREATE VIEW t.metrics AS
    SELECT running_attempts, stale_attempts, round(unsettled_age_seconds / 3600) AS hours FROM idempotency_metrics WHERE operation = 'pay:v1';

-- Not listed: a second run, a client that has given up, and a run after a verdict.
CALL t.play('{retry hour run, release hour, release old release, release release release hour, release release hour release hour hour, retry hour reconcile run}');
TABLE t.listed;
TABLE t.metrics;

-- Listed while the retries continue, whether the current one is running or has been released.
TRUNCATE idempotency_record, idempotency_attempt_history;
CALL t.play('{retry hour retry run, release hour release hour release hour, expire hour expire run}');
TABLE t.listed;
TABLE t.metrics;

-- Stale and unknown attempts keep the time of their first run, unless a verdict has followed it.
TRUNCATE idempotency_record, idempotency_attempt_history;
CALL t.play('{retry hour hour hour retry, expire hour retry, retry hour release, release hour expire, retry hour unknown, retry hour reconcile hour retry}');
TABLE t.listed;
TABLE t.metrics;
