-- Which requests, responses and recovery data the attempt functions return.
\i tests/regress/helpers/start.psql
\i tests/regress/helpers/attempts.psql
-- A new worker receives the first request, even if its own is written differently.
SELECT request FROM begin_attempt('s', 'sync:v1', 'open', '{"amount": 1.0}', :now);
SELECT request FROM begin_attempt('s', 'sync:v1', 'open', '{"amount": 1}', token => :b);
SELECT request FROM begin_attempt('s', 'sync:v1', 'finished', '{"amount": 2}', token => :b);

-- find_attempt() shows the request with the 'support' and 'operate' grants, and the token with 'use' and 'operate'.
-- With 'read', it shows no request, response or recovery data.
SELECT state FROM checkpoint_attempt('s', 'sync:v1', 'open', :b, 'sent', '{"step": 1}');
SELECT state FROM complete_attempt('s', 'sync:v1', 'finished', :b, '{"charge": 1}');
CREATE ROLE idempotency_test_app;
CREATE FUNCTION t.found(access text) RETURNS SETOF idempotency_attempt LANGUAGE plpgsql AS $$
BEGIN
    PERFORM grant_idempotency('idempotency_test_app', access, scopes => '{s}');
    SET ROLE idempotency_test_app;
    RETURN QUERY SELECT a.* FROM unnest('{open,finished}'::text[]) AS key, find_attempt('s', 'sync:v1', key) AS a;
    RESET ROLE;
    PERFORM revoke_idempotency('idempotency_test_app');
END $$;
SELECT access, state, request, response, recovery_data, token IS NOT NULL AS token
  FROM unnest('{read,support,use,operate}'::text[]) AS access, t.found(access);
DROP ROLE idempotency_test_app;
