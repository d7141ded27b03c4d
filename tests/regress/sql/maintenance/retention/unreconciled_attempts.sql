-- With "reconcile": false, an attempt without an outcome raises no alert, and expires like a finished record.
\i tests/regress/helpers/start.psql
\i tests/regress/helpers/attempts.psql
\i tests/regress/helpers/time.psql
\pset null '(null)'
SELECT configure_operation(o, '{"retention": "2 days"}') FROM unnest('{charge:v1,sync:v1,pay:v1}'::text[]) AS o;
SELECT count(*) FROM unnest('{charge:v1,sync:v1,pay:v1}'::text[]) AS o, unnest('{crashed,failed,freed,slow}'::text[]) AS k,
                     begin_attempt('s', o, k, '1', '1 hour', :a);
SELECT count(*) FROM unnest('{charge:v1,sync:v1,pay:v1}'::text[]) AS o,
                     fail_attempt('s', o, 'failed', :a), release_attempt('s', o, 'freed', :a),
                     begin_attempt('s', o, 'running', '1', '30 days', :a);
SELECT t.pass('1 day');
CREATE VIEW t.reported AS
    SELECT m.operation, m.running_attempts, m.stale_attempts, m.unknown_attempts, m.unsettled_age_seconds > 0 AS has_age,
           (SELECT count(*) FROM idempotency_attention AS a WHERE a.operation = m.operation AND a.kind <> 'purge') AS attention,
           (SELECT count(*) FROM find_recoverable_attempts(m.operation, '0')) AS recoverable,
           needs_reconciliation(m.operation)
      FROM idempotency_metrics AS m WHERE m.operation IN ('charge:v1', 'sync:v1', 'pay:v1') ORDER BY 1;
CREATE VIEW t.keys AS
    SELECT r.operation, string_agg(concat(r.request_key, '=', r.state), ' ' ORDER BY r.request_key) AS keys,
           (SELECT count(DISTINCT h.request_key) FROM idempotency_attempt_history AS h WHERE h.operation = r.operation) AS histories
      FROM idempotency_record AS r GROUP BY 1 ORDER BY 1;
TABLE t.reported;

-- configure_operation() would reject this change, because the attempts already need verdicts.
UPDATE operation_contract SET reconcile = false WHERE operation IN ('charge:v1', 'sync:v1');

-- It warns if the operation has no retention, or loses it.
\set VERBOSITY default
SELECT configure_operation('note:v1', '{"reconcile": false}');
SELECT configure_operation('note:v1', '{"retention": "1 day"}');
SELECT configure_operation('note:v1', '{"retention": null}');
SELECT configure_operation('note:v1', '{"reconcile": null}'), needs_reconciliation('note:v1'), needs_reconciliation('undefined:v1');
\set VERBOSITY terse
SELECT a.code, a.message FROM unnest(ARRAY[
    $$configure_operation('debit:v1', '{"reconcile": false}')$$, $$configure_operation('note:v1', '{"reconcile": "never"}')$$,
    $$needs_reconciliation(NULL)$$, $$needs_reconciliation('note')$$
    ]) AS call, t.attempt('SELECT ' || call) AS a;

-- The keys leave the alerts and the recovery job, but stay in idempotency_keys. Changes of other settings keep this one.
SELECT configure_operation('charge:v1', '{"retention": "2 days", "lease": "1 hour"}');
TABLE t.reported;
SELECT operation, count(*) FROM idempotency_keys GROUP BY 1 ORDER BY 1;

-- Calls return the same states, and a slow owner can still record its outcome. Nothing expires within the retention.
SELECT t.short($$SELECT * FROM begin_attempt('s', 'charge:v1', 'slow', '1')$$),
       t.short(format($$SELECT * FROM complete_attempt('s', 'charge:v1', 'slow', %L, '1')$$, :a));
SELECT purge_idempotency_batch(100);

-- A released attempt counts from its last event, and any other from the end of its lease. A valid lease protects an
-- attempt of any age. The attempts of pay:v1 wait for a verdict.
SELECT state FROM begin_attempt('s', 'sync:v1', 'failed', '1', token => :b);
SELECT state FROM fail_attempt('s', 'sync:v1', 'failed', :b);
SELECT t.pass('24.5 hours');
SELECT purge_idempotency_batch(100);
TABLE t.keys;
SELECT t.pass('1 hour');
SELECT purge_idempotency_batch(2), purge_idempotency_batch(2), purge_idempotency_batch(2);
TABLE t.keys;

-- The key is then new, and the former owner's token is stale.
SELECT t.short(format($$SELECT * FROM complete_attempt('s', 'charge:v1', 'crashed', %L, '1')$$, :a)),
       t.short($$SELECT * FROM begin_attempt('s', 'charge:v1', 'crashed', '2')$$);

-- With a tombstone retention, the attempt leaves a tombstone that is dated by the end of its lease.
SELECT configure_operation('charge:v1', '{"tombstone_retention": "2 days"}');
SELECT t.pass('3 days');
CALL purge_idempotency(1);
SELECT state, lease_until, round(EXTRACT(epoch FROM now() - completed_at) / 3600) AS hours,
       num_nonnulls(request, token, attempt, provider_key) AS details
  FROM idempotency_record WHERE (operation, request_key) = ('charge:v1', 'crashed');
SELECT t.short($$SELECT * FROM begin_attempt('s', 'charge:v1', 'crashed', '2')$$);
SELECT table_name, problem FROM verify_idempotency();
SELECT t.pass('30 days');
CALL purge_idempotency();
TABLE t.keys;

-- Attempts that keep expiring during a purge do not keep it from the finished records. Each deletion here adds another.
CREATE FUNCTION t.expire_another() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO public.idempotency_record (scope, operation, request_key, state, attempt, lease_until)
    VALUES ('s', 'sync:v1', OLD.request_key || '+', 'unknown', 1, '2000-01-01');
    RETURN NULL;
END $$;
CREATE TRIGGER expire_another AFTER DELETE ON idempotency_record
    FOR EACH ROW WHEN (OLD.state = 'unknown') EXECUTE FUNCTION t.expire_another();
INSERT INTO idempotency_record (scope, operation, request_key, state, attempt, lease_until, completed_at)
VALUES ('s', 'sync:v1', 'failed', 'unknown', 1, '2000-01-01', NULL), ('s', 'sync:v1', 'done', 'completed', NULL, NULL, '2000-01-01');
CALL purge_idempotency(batch_size => 10, max_rows => 50);
SELECT request_key FROM idempotency_record WHERE operation = 'sync:v1';

-- The role of an application reads the setting, but a role without a grant does not.
CREATE ROLE idempotency_test_app;
GRANT USAGE ON SCHEMA t TO idempotency_test_app;
SELECT FROM grant_idempotency('idempotency_test_app', 'use', '{*}');
SET ROLE idempotency_test_app;
SELECT needs_reconciliation('charge:v1');
RESET ROLE;
SELECT FROM revoke_idempotency('idempotency_test_app');
GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA public TO idempotency_test_app;
SET ROLE idempotency_test_app;
SELECT code, message FROM t.attempt($$SELECT needs_reconciliation('charge:v1')$$);
RESET ROLE;
DROP OWNED BY idempotency_test_app;
DROP ROLE idempotency_test_app;
