-- Only access operate reads idempotency_attempt_events, and only within its scopes.
\i tests/regress/helpers/start.psql
SELECT FROM unnest('{a,b,c}'::text[]) AS scope, begin_attempt(scope, 'pay:v1', 'k', '1');
CREATE ROLE idempotency_test_operator;
GRANT USAGE ON SCHEMA t TO idempotency_test_operator;
SELECT FROM unnest('{use,read,support}'::text[]) AS access, grant_idempotency('idempotency_test_operator', access, '{*}');
SET ROLE idempotency_test_operator;
SELECT code, message FROM t.attempt('TABLE idempotency_attempt_events');
RESET ROLE;
-- The privilege alone shows nothing.
GRANT SELECT ON idempotency_attempt_events TO idempotency_test_operator;
SET ROLE idempotency_test_operator;
SELECT count(*) FROM idempotency_attempt_events;
RESET ROLE;

SELECT FROM grant_idempotency('idempotency_test_operator', 'operate', '{a,b}');
SET ROLE idempotency_test_operator;
CREATE FUNCTION pg_temp.leak(text) RETURNS bool LANGUAGE plpgsql COST 1e-9 AS $$ BEGIN ASSERT $1 <> 'c'; RETURN true; END $$;
SELECT scope, event, attempt, token IS NOT NULL AS has_token FROM idempotency_attempt_events WHERE pg_temp.leak(scope) ORDER BY 1;
SELECT code, message FROM t.attempt('DELETE FROM idempotency_attempt_events RETURNING 1');
RESET ROLE;
SELECT FROM grant_idempotency('idempotency_test_operator', 'operate', scope_setting => 'app.tenant');
SET ROLE idempotency_test_operator;
SELECT count(*) FROM idempotency_attempt_events;
SET app.tenant = 'c';
SELECT scope FROM idempotency_attempt_events;
