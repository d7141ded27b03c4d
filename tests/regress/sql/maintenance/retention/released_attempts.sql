-- A released attempt is never purged. It is reported after the retention, and erased if it could be abandoned.
\i tests/regress/helpers/start.psql
\i tests/regress/helpers/attempts.psql
SELECT configure_operation('sync:v1', '{"retention": "2 days"}');
SELECT count(*) FROM unnest('{old,recent,checkpoint,retried,taken over,no history}'::text[]) AS k,
                     begin_attempt('s', 'sync:v1', k, '{"name": "ada"}', :now, :a);
SELECT state FROM checkpoint_attempt('s', 'sync:v1', 'checkpoint', :a, 'charged');
SELECT state FROM retry_attempt('s', 'sync:v1', 'retried', :a);
SELECT state FROM begin_attempt('s', 'sync:v1', 'taken over', '{"name": "ada"}', token => :b);
SELECT state FROM release_attempt('s', 'sync:v1', 'taken over', :b);
SELECT count(*) FROM unnest('{old,recent,checkpoint,no history}'::text[]) AS k, release_attempt('s', 'sync:v1', k, :a);
WITH moved AS (DELETE FROM idempotency_attempt_history WHERE request_key IN ('old', 'checkpoint', 'no history') RETURNING *)
INSERT INTO idempotency_attempt_history (scope, operation, request_key, happened_at, event, attempt, role, login_role)
SELECT scope, operation, request_key, happened_at - interval '3 days', event, attempt, role, login_role
  FROM moved WHERE request_key <> 'no history';
UPDATE idempotency_record SET created_at = created_at - interval '3 days';

SELECT purge_idempotency_batch(100);
SELECT request_key, kind, round(EXTRACT(epoch FROM now() - since) / 86400) AS days
  FROM idempotency_attention ORDER BY request_key;
SELECT regexp_replace(next_statement, '[-0-9a-f]{36}', '(entry)') AS next_statement FROM idempotency_attention WHERE request_key = 'old';

SELECT k, a.result, a.code
  FROM unnest('{old,checkpoint,retried,taken over,no history}'::text[]) AS k,
       t.attempt(format($$SELECT forget_request('s', 'sync:v1', %L)$$, k)) AS a;
SELECT forget_scope('s');
SELECT forget_request('s', 'sync:v1', 'recent');
SELECT request_key, state, request, provider_key IS NOT NULL AS has_key,
       EXISTS (SELECT FROM idempotency_attempt_history AS h WHERE h.request_key = r.request_key) AS has_history
  FROM idempotency_record AS r ORDER BY request_key;
SELECT t.short($$SELECT * FROM begin_attempt('s', 'sync:v1', 'old', '{"name": "ada"}')$$);

-- An attempt that is no longer repeatable becomes unknown without a token, which is not damage.
SELECT configure_operation('sync:v1', '{"repeatable_for": "1 hour"}');
SELECT state FROM begin_attempt('s', 'sync:v1', 'retried', '{"name": "ada"}');
SELECT table_name, problem FROM verify_idempotency();

-- The size of an operation includes the history of its attempts.
SELECT size_bytes = pg_total_relation_size('idempotency_record') + pg_total_relation_size('idempotency_attempt_history')
                    + pg_total_relation_size('idempotency_late_transaction') AS includes_history
  FROM idempotency_metrics WHERE operation = 'sync:v1';

DROP EXTENSION idempotency CASCADE;
