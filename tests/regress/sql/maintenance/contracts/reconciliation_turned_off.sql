-- Reconciliation cannot be turned off while an attempt needs a verdict, because the purge would then delete it.
\i tests/regress/helpers/start.psql
\i tests/regress/helpers/attempts.psql
CREATE FUNCTION t.turn_off(operation text) RETURNS text LANGUAGE sql AS $$
    SELECT t.short(format($q$SELECT 'done' AS state FROM configure_operation(%L, '{"reconcile": false, "retention": "1 day"}')$q$,
                          operation))
$$;
SELECT count(*) FROM unnest('{unknown:v1,checkpoint:v1,released:v1,running:v1}'::text[]) AS o,
                     begin_attempt('s', o, 'k', '1', '1 hour', :a);
SELECT state FROM begin_attempt('s', 'crashed:v1', 'k', '1', :now);
SELECT state FROM fail_attempt('s', 'unknown:v1', 'k', :a);
SELECT state FROM checkpoint_attempt('s', 'checkpoint:v1', 'k', :a, 'authorized');
SELECT state FROM unnest('{checkpoint:v1,released:v1}'::text[]) AS o, release_attempt('s', o, 'k', :a);

-- An attempt that may have acted, or is partly done, prevents the change.
SELECT o, t.turn_off(o), needs_reconciliation(o) FROM unnest('{unknown:v1,crashed:v1,checkpoint:v1}'::text[]) AS o;
SELECT message, hint FROM t.tell($$SELECT (NULL::idempotency_attempt).* FROM configure_operation('unknown:v1', '{"reconcile": false}')$$);

-- A safely released or running attempt does not.
SELECT o, t.turn_off(o) FROM unnest('{released:v1,running:v1}'::text[]) AS o;

-- A migration can run again after an attempt has become unknown.
SELECT state FROM fail_attempt('s', 'running:v1', 'k', :a);
SELECT t.turn_off('running:v1');

-- Verdicts for the attempts that the hint names allow the change.
SELECT o, state
  FROM unnest(ARRAY(SELECT operation FROM idempotency_attention WHERE request_key = 'k'
                     UNION SELECT operation FROM idempotency_keys WHERE state = 'pending' AND recovery_point IS NOT NULL
                     ORDER BY 1)) AS o,
       reconcile_attempt('s', o, 'k', 'completed', 'not looked up', '{}', 500);
SELECT o, t.turn_off(o) FROM unnest('{unknown:v1,crashed:v1,checkpoint:v1}'::text[]) AS o;
