-- Every call rejects a record whose state is not valid, and the purge keeps it. The SQL edition has no constraint on the
-- state, and the extension's can be dropped.
\i tests/regress/helpers/start.psql
SET client_min_messages = error;
ALTER TABLE idempotency_record DROP CONSTRAINT IF EXISTS idempotency_record_state_check;
SELECT configure_operation('a:v1', '{"retention": "1 day", "tombstone_retention": "1 day", "reconcile": false, "repeatable": true}');
-- These include the states that calls report but do not store.
INSERT INTO idempotency_record (scope, operation, request_key, state, request, response, http_status, created_at, completed_at,
                                attempt, token, lease_until)
SELECT 's', 'a:v1', concat(state, n), state, '1', '2', 200, now() - interval '1 year', now() - interval '1 year',
       n, CASE WHEN n = 1 THEN md5('t')::uuid END, CASE WHEN n = 1 THEN now() - interval '1 year' END
  FROM unnest('{acquired,released,in_progress,expired,Completed,""}'::text[]) AS state, unnest('{NULL,1}'::int[]) AS n
 WHERE concat(state, n) <> '';
CREATE TABLE t.before AS TABLE idempotency_record;

SELECT split_part(call, '(', 1) AS function, a.result, a.code, count(*)
  FROM unnest(ARRAY[
           $$reserve_request(%s, '1')$$, $$run_sql_once(%s, '1', 'SELECT 1')$$, $$complete_request(%s, '2')$$, $$find_request(%s)$$,
           $$abandon_request(%s)$$, $$reset_request(%s)$$, $$forget_request(%s)$$, $$begin_attempt(%s, '1')$$, $$find_attempt(%s)$$,
           $$renew_attempt(%s, %L)$$, $$checkpoint_attempt(%s, %L, 'p')$$, $$complete_attempt(%s, %L, '2')$$,
           $$refuse_attempt(%s, %L, '2')$$, $$release_attempt(%s, %L)$$, $$retry_attempt(%s, %L)$$, $$fail_attempt(%s, %L)$$,
           $$mark_attempt_unknown(%s, %L)$$, $$attempt_may_have_acted(%s, %L)$$,
           $$reconcile_attempt(%s, 'retry', 'n')$$, $$reconcile_attempt(%s, 'completed', 'n', '2')$$]) AS call,
       t.before AS r,
       t.attempt('SELECT ' || format(call, format('%L, %L, %L', r.scope, r.operation, r.request_key), md5('t')) || '::text') AS a
 GROUP BY 1, 2, 3 ORDER BY 1, 2, 3;
SELECT count(*) AS claimed FROM claim_stale_attempts(100);
CALL purge_idempotency();
SELECT count(*) AS changed FROM (TABLE t.before EXCEPT TABLE idempotency_record) AS c;
SELECT problem, rows FROM verify_idempotency() WHERE problem ~ 'state is';
