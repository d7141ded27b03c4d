-- find_recoverable_attempts() lists the keys that a recovery job must settle, with a token that makes a verdict fail
-- after any later run.
\i tests/regress/helpers/start.psql
\i tests/regress/helpers/attempts.psql
\i tests/regress/helpers/histories.psql
SELECT configure_operation('pay:v1', '{"repeatable": true, "retention": "7 days"}');
CALL t.play('{unknown hour, expire hour, retry hour, retry release hour, retry release old, retry hour retry hour,
              release old, release release old, reconcile old, reconcile release old, release old forget,
              unknown, retry hour retry, run hour, retry run old, release hour, reconcile hour, checkpoint release old}');

-- The keys of the last line above are not listed: their latest run is recent or running, they were freed within the
-- retention, or they have a checkpoint. A freed key needs no decision only if no run was ever unsettled.
SELECT request_key, needs_decision, is_freed, request, a.provider_key = r.provider_key AS has_provider_key,
       floor(extract(epoch FROM now() - last_run_at) / 3600) AS hours
  FROM find_recoverable_attempts('pay:v1', '30 minutes') AS a JOIN idempotency_record AS r USING (request_key, request)
 ORDER BY is_freed, needs_decision, request_key;
-- Without a history, the age counts from the first run.
SELECT needs_decision, is_freed, last_run_at = created_at AS counts_from_creation, expected_token
  FROM find_recoverable_attempts('pay:v1', '0') WHERE request_key = 'release old forget';
-- The fencing token then takes the place of a history entry, if the attempt has one.
CALL t.play('{unknown forget}');
SELECT a.expected_token = r.token AS is_fenced
  FROM find_recoverable_attempts('pay:v1', '0') AS a JOIN idempotency_record AS r USING (request_key) WHERE request_key = 'unknown forget';
SELECT count(*) FROM find_recoverable_attempts('sync:v1', '0');
SELECT count(*) FROM find_recoverable_attempts('pay:v1', '100000 years');

-- Pages continue after a scope and key, in bytewise order.
SELECT count(*) FROM unnest('{a, B}'::text[]) AS s, unnest('{a, B}'::text[]) AS k, begin_attempt(s, 'charge:v1', k, '1', :now);
SELECT scope, request_key FROM find_recoverable_attempts('charge:v1', '0', 3);
SELECT scope, request_key FROM find_recoverable_attempts('charge:v1', '0', 2, 'B', 'B');
SELECT scope, request_key FROM find_recoverable_attempts('charge:v1', '0', 2, 'a', 'a');

SELECT n, t.short(format('SELECT scope AS state FROM find_recoverable_attempts(%s)', arguments)) FROM (VALUES
    (1, $$NULL, '1 hour'$$), (2, $$'debit:v1', '1 hour'$$), (3, $$'no version', '1 hour'$$), (4, $$'pay:v1', NULL$$),
    (5, $$'pay:v1', '-1 second'$$), (6, $$'pay:v1', '1 hour', 0$$), (7, $$'pay:v1', '1 hour', NULL$$)
    ) AS v (n, arguments) ORDER BY n;

-- The verdict abandoned ends only a freed key. Repeating it is a replay, and another verdict is then rejected.
CREATE TABLE listed AS SELECT * FROM find_recoverable_attempts('pay:v1', '30 minutes');
CREATE FUNCTION verdict(key text, verdict text, more text DEFAULT '') RETURNS text LANGUAGE sql RETURN t.short(format(
    'SELECT state || CASE WHEN replayed THEN '' again'' ELSE '''' END AS state
       FROM reconcile_attempt(''s'', ''pay:v1'', %L, %L, ''the job'', expected_token => %L %s)',
    key, verdict, (SELECT expected_token FROM listed WHERE request_key = key), more));
SELECT request_key, verdict(request_key, 'abandoned') AS first, verdict(request_key, 'abandoned') AS second FROM listed;
SELECT verdict('release old', 'completed'), verdict('release old', 'retry');
SELECT event, note FROM idempotency_attempt_history WHERE request_key = 'release old' ORDER BY happened_at;
SELECT state, http_status, completed_at IS NOT NULL AS can_expire FROM idempotency_record WHERE request_key = 'release old';
SELECT t.short($$SELECT * FROM begin_attempt('s', 'pay:v1', 'release old', '1')$$);
-- It is also rejected for a running attempt, after a checkpoint, with a response, and if it does not name a verdict retry.
SELECT verdict('run hour', 'abandoned') AS running, verdict('checkpoint release old', 'abandoned') AS checkpoint,
       verdict('release hour', 'abandoned', ', http_status => 410') AS status, verdict('reconcile hour', 'abandoned') AS unseen;

-- After a retry has run, the listed token is stale. Otherwise it is accepted, and an equal verdict is a replay.
CALL t.play('{retry hour}');
SELECT request_key, verdict(request_key, 'completed') AS first, verdict(request_key, 'completed') AS second
  FROM listed WHERE NOT is_freed;

-- Access operate is required and sufficient. Privileges alone raise an error instead of listing nothing.
CREATE ROLE idempotency_test_job;
SELECT grant_idempotency('idempotency_test_job', access, scopes => '{*}') FROM unnest('{use, support}'::text[]) AS access;
SET ROLE idempotency_test_job;
SELECT count(*) FROM public.find_recoverable_attempts('charge:v1', '0');
RESET ROLE;
GRANT EXECUTE ON FUNCTION find_recoverable_attempts, idempotency_check_recovery TO idempotency_test_job;
GRANT SELECT ON idempotency_recoverable_attempt TO idempotency_test_job;
SET ROLE idempotency_test_job;
SELECT count(*) FROM public.find_recoverable_attempts('charge:v1', '0');
RESET ROLE;
GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA public TO idempotency_test_job;
GRANT SELECT ON ALL TABLES IN SCHEMA public TO idempotency_test_job;
SET ROLE idempotency_test_job;
SELECT count(*) FROM public.find_recoverable_attempts('charge:v1', '0');
RESET ROLE;
DROP OWNED BY idempotency_test_job;
SELECT revoke_idempotency('idempotency_test_job'), grant_idempotency('idempotency_test_job', 'operate', scopes => '{*}');
SET ROLE idempotency_test_job;
SELECT a.scope, a.request_key, a.request, a.provider_key IS NOT NULL AS has_provider_key, v.state
  FROM public.find_recoverable_attempts('charge:v1', '0', 2) AS a,
       public.reconcile_attempt(a.scope, 'charge:v1', a.request_key, 'retry', 'the job', expected_token => a.expected_token) AS v;
RESET ROLE;
SELECT revoke_idempotency('idempotency_test_job');
DROP ROLE idempotency_test_job;
