-- After the verdict retry, only an operator who names that verdict can record an outcome.
\i tests/regress/helpers/start.psql
\i tests/regress/helpers/attempts.psql
\i tests/regress/helpers/histories.psql
SELECT FROM configure_operation('pay:v1', '{"repeatable": true}');
CALL t.play('{reconcile, reconcile run, reconcile retry, reconcile reconcile}');
-- Returns the result of a verdict that names the first verdict on the key, its token, or nothing.
CREATE FUNCTION t.verdict(key text, verdict text, expects text) RETURNS text LANGUAGE sql AS $$
    SELECT t.short(format('SELECT * FROM reconcile_attempt(''s'', ''pay:v1'', %L, %L, ''checked'', expected_token => %L)', key, verdict,
                          CASE expects WHEN 'entry' THEN entry_id WHEN 'token' THEN token END))
      FROM idempotency_attempt_events WHERE request_key = key AND event = 'reconciled_retry' AND attempt = 1
$$;

-- A second operator, who examined the attempt before the first verdict, is rejected. So is abandon_request.
SELECT t.verdict('reconcile', 'refused', 'nothing'), t.verdict('reconcile', 'completed', 'token');
SELECT t.short(format('SELECT * FROM reconcile_attempt(''s'', ''pay:v1'', ''reconcile'', ''refused'', ''checked'', expected_token => %L)', entry_id))
  FROM idempotency_attempt_events WHERE request_key = 'reconcile' AND event = 'marked_unknown';
SELECT state FROM abandon_request('s', 'pay:v1', 'reconcile');
SELECT hint FROM t.attempt($$SELECT reconcile_attempt('s', 'pay:v1', 'reconcile', 'refused', 'checked')$$);
-- The verdict retry is not given twice.
SELECT t.verdict('reconcile', 'retry', 'entry');
-- The verdict cannot be replaced if the client has returned and may have called the provider.
SELECT key, t.verdict(key, 'refused', 'entry') FROM unnest('{reconcile run, reconcile retry, reconcile reconcile}'::text[]) AS key;

-- Of two operators who name the verdict, the first one decides.
SELECT t.verdict('reconcile', 'refused', 'entry');
SELECT t.verdict('reconcile', 'completed', 'entry'), t.verdict('reconcile', 'refused', 'entry');
SELECT state, replayed FROM begin_attempt('s', 'pay:v1', 'reconcile', '1');
SELECT event FROM idempotency_attempt_events WHERE request_key = 'reconcile' ORDER BY happened_at;
