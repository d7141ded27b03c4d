-- Only the stored lease determines whether an attempt has expired. Age alone never determines an attempt's outcome.
\i tests/regress/helpers/start.psql
\i tests/regress/helpers/attempts.psql
\pset null ''

-- The lease argument of a later caller, however short or long, does not affect whether the existing
-- attempt has expired.
SELECT state FROM begin_attempt('s', 'sync:v1', 'live', '{}', '1 hour', :a);
SELECT lease, state, retry_after > interval '59 minutes' AS an_hour
  FROM unnest('{00:00:00.000001,00:00:01,30 days}'::interval[]) AS lease, begin_attempt('s', 'sync:v1', 'live', '{}', lease);
SELECT state FROM begin_attempt('s', 'sync:v1', 'over', '{}', :now, :a);
SELECT state, attempt FROM begin_attempt('s', 'sync:v1', 'over', '{}', '30 days');
-- A worker can renew repeatedly, even after expiry. While the renewed lease is live, nobody can take over or claim it.
SELECT state FROM begin_attempt('s', 'sync:v1', 'slow', '{}', :now, :a);
SELECT format($$SELECT r.state AS renewed FROM renew_attempt('s', 'sync:v1', 'slow', %1$L, '1 hour') AS r;
                SELECT b.state AS other, (SELECT count(*) FROM claim_stale_attempts(10)) AS claimed FROM begin_attempt('s', 'sync:v1', 'slow', '{}') AS b;
                SELECT r.state AS run_out FROM renew_attempt('s', 'sync:v1', 'slow', %1$L, %2$L) AS r$$, :a, :now) FROM generate_series(1, 2)
\gexec

-- An attempt that expired a year ago is neither failed nor free, and its worker can still complete it.
SELECT configure_operation('sync:v1', '{"repeatable_for": "10 years"}');
SELECT o, b.state FROM unnest('{charge:v1,sync:v1}'::text[]) AS o, begin_attempt('s', o, 'forgotten', '{}', :now, :a) AS b;
UPDATE idempotency_record SET created_at = created_at - interval '1 year', lease_until = lease_until - interval '1 year' WHERE request_key = 'forgotten';
SELECT o, f.state, t.short(format('SELECT * FROM reserve_request(%L, %L, %L, %L)', 's', o, 'forgotten', '{}')) AS reserve,
       t.short(format('SELECT * FROM abandon_request(%L, %L, %L)', 's', o, 'forgotten')) AS abandon
  FROM unnest('{charge:v1,sync:v1}'::text[]) AS o, find_attempt('s', o, 'forgotten') AS f;
SELECT o, b.state, b.attempt FROM unnest('{charge:v1,sync:v1}'::text[]) AS o, begin_attempt('s', o, 'forgotten', '{}') AS b;
UPDATE idempotency_record SET created_at = created_at - interval '1 year', lease_until = lease_until - interval '1 year' WHERE state = 'unknown';
SELECT state FROM begin_attempt('s', 'charge:v1', 'forgotten', '{}');
SELECT count(*) FROM claim_stale_attempts(10, 'charge:v1');
SELECT state, response FROM complete_attempt('s', 'charge:v1', 'forgotten', :a, '"found in an old list"');

DROP EXTENSION idempotency CASCADE;
