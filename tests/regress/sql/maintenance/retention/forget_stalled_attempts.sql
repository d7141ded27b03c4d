-- forget_scope() fails instead of keeping the data of an attempt that no worker is running.
\i tests/regress/helpers/start.psql
\i tests/regress/helpers/attempts.psql
SELECT configure_operation('mail:v1', '{"repeatable": true, "reconcile": false}');
-- Each scope has a completed request, and an attempt in the state that its name gives.
CREATE VIEW t.scope AS
    SELECT operation || ' ' || kind AS scope, operation, kind
      FROM unnest('{sync:v1,mail:v1}'::text[]) AS operation, unnest('{expired,unknown,retried,running}'::text[]) AS kind;
SELECT count(*) FROM t.scope AS s, run_sql_once(s.scope, 'a:v1', 'done', '"ada"', 'SELECT 1');
SELECT count(*) FROM t.scope AS s,
       begin_attempt(s.scope, s.operation, 'k', '"ada"', CASE kind WHEN 'expired' THEN interval '1 us' ELSE '1 hour' END, :a);
SELECT count(mark_attempt_unknown(scope, operation, 'k', :a)) FROM t.scope WHERE kind = 'unknown';
SELECT count(retry_attempt(scope, operation, 'k', :a)) FROM t.scope WHERE kind = 'retried';

-- An operation that is never reconciled needs no verdict, so its attempts are erased. A running attempt may be the
-- caller itself, so it is skipped with a warning.
SELECT s.scope, a.result AS erased, a.code, a.message
  FROM t.scope AS s, t.attempt(format('SELECT forget_scope(%L)', s.scope)) AS a ORDER BY 1;
SELECT scope, count(request) AS requests_left,
       EXISTS (SELECT FROM idempotency_attempt_history AS h WHERE h.scope = r.scope) AS has_history
  FROM idempotency_record AS r GROUP BY 1 ORDER BY 1;
-- An erased attempt does not run again, and a running one can still finish.
SELECT t.short($$SELECT * FROM begin_attempt('mail:v1 expired', 'mail:v1', 'k', '"ada"')$$);
SELECT state FROM complete_attempt('sync:v1 running', 'sync:v1', 'k', :a, '1');
-- After the verdict, the scope can be erased.
SELECT state FROM reconcile_attempt('sync:v1 unknown', 'sync:v1', 'k', 'completed', 'charged', '1');
SELECT forget_scope('sync:v1 unknown');
