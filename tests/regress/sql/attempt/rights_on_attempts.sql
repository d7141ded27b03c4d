-- Which attempt functions the 'use', 'read' and 'operate' grants allow, inside and outside their scopes.
\i tests/regress/helpers/start.psql
\i tests/regress/helpers/rejections.psql
\i tests/regress/helpers/attempts.psql
\pset null ''
CREATE ROLE idempotency_test_app;
CREATE ROLE idempotency_test_reader;
CREATE ROLE idempotency_test_operator;
CREATE ROLE idempotency_test_tenant;
GRANT USAGE ON SCHEMA t TO PUBLIC;
SELECT grant_idempotency('idempotency_test_app', 'use', '{a}'), grant_idempotency('idempotency_test_reader', 'read', '{a}'),
       grant_idempotency('idempotency_test_operator', 'operate', '{a,b}'), grant_idempotency('idempotency_test_tenant', 'operate', scope_setting => 'app.tenant');
SELECT s, state FROM unnest('{a,b,c}'::text[]) AS s, begin_attempt(s, 'sync:v1', 'k', '{"card": "4242"}', :now, :a) ORDER BY s;
SELECT state FROM checkpoint_attempt('a', 'sync:v1', 'k', :a, 'half', '{"card": "4242"}', :now);

CREATE TABLE call (n serial, call text);
GRANT SELECT ON call TO PUBLIC;
INSERT INTO call (call) VALUES ($$begin_attempt('a', 'sync:v1', 'own', '{}', '1 microsecond', gen_random_uuid())$$), ($$begin_attempt('b', 'sync:v1', 'own', '{}')$$),
    ($$renew_attempt('a', 'sync:v1', 'k', 'aaaaaaaa-0000-4000-8000-000000000000', '1 microsecond')$$),
    ($$find_attempt('a', 'sync:v1', 'k')$$), ($$find_attempt('c', 'sync:v1', 'k')$$),
    ($$reconcile_attempt('a', 'sync:v1', 'k', 'retry', 'x', expected_token => 'bbbbbbbb-0000-4000-8000-000000000000')$$), ($$reconcile_attempt('c', 'sync:v1', 'k', 'retry', 'x')$$),
    ($$claim_stale_attempts(10, 'nothing:v1')$$);
CREATE TABLE seen (role text, n int, answer text);
GRANT INSERT ON seen TO PUBLIC;
SET ROLE idempotency_test_app;
INSERT INTO seen SELECT current_user, n, COALESCE(t.cause(code, reason, message), result) FROM call, t.attempt('SELECT state FROM ' || call);
SET ROLE idempotency_test_reader;
INSERT INTO seen SELECT current_user, n, COALESCE(t.cause(code, reason, message), result) FROM call, t.attempt('SELECT state FROM ' || call);
SET ROLE idempotency_test_operator;
INSERT INTO seen SELECT current_user, n, COALESCE(t.cause(code, reason, message), result) FROM call, t.attempt('SELECT state FROM ' || call);
RESET ROLE;
SELECT left(call, 70) AS call, replace(role, 'idempotency_test_', '') AS role, answer, n FROM seen JOIN call USING (n) ORDER BY n, role
\crosstabview call role answer

-- With 'read', find_attempt() shows the state, but not the token, provider key, request, response or recovery data.
SET ROLE idempotency_test_reader;
SELECT state, attempt, recovery_point, token, recovery_data, request, response, provider_key IS NOT NULL AS provider_key FROM find_attempt('a', 'sync:v1', 'k');
SET ROLE idempotency_test_operator;
SELECT state, attempt, recovery_point, left(token::text, 1) AS token, recovery_data FROM find_attempt('a', 'sync:v1', 'k');
RESET ROLE;
SELECT state FROM complete_attempt('a', 'sync:v1', 'k', :a, '{"secret": 1}', 201);
SET ROLE idempotency_test_reader;
SELECT state, http_status, response FROM find_attempt('a', 'sync:v1', 'k');
-- claim_stale_attempts() claims only in the caller's scopes, including a scope that comes from a setting.
SET ROLE idempotency_test_tenant;
SELECT a.code, a.reason FROM t.attempt('SELECT claim_stale_attempts(10)') AS a;
SET app.tenant = 'c';
SELECT scope, request_key, state FROM claim_stale_attempts(10);
SET ROLE idempotency_test_operator;
SELECT scope, request_key, state FROM claim_stale_attempts(10) ORDER BY 1, 2;
RESET ROLE;
SELECT scope, request_key, role FROM idempotency_attempt_history WHERE event = 'taken_over' ORDER BY 1, 2;
-- Even the 'operate' grant does not allow reading the secret or the history table directly.
SET ROLE idempotency_test_operator;
SELECT a.code, a.message FROM t.attempt('SELECT * FROM idempotency_provider_secret') AS a UNION ALL SELECT a.code, a.message FROM t.attempt('SELECT * FROM idempotency_attempt_history') AS a;
RESET ROLE;

-- In a read-only transaction, a completed attempt replays. Beginning or claiming an attempt fails with 25006.
BEGIN READ ONLY;
SELECT state, response FROM begin_attempt('a', 'sync:v1', 'k', '{"card": "4242"}');
SELECT state FROM find_attempt('b', 'sync:v1', 'k');
SELECT n, a.code FROM (VALUES (1, $$SELECT begin_attempt('b', 'sync:v1', 'k', '{"card": "4242"}')$$), (2, $$SELECT begin_attempt('b', 'sync:v1', 'new', '{}')$$),
    (3, $$SELECT renew_attempt('b', 'sync:v1', 'k', 'aaaaaaaa-0000-4000-8000-000000000000')$$), (4, $$SELECT claim_stale_attempts(10)$$)) AS v (n, statement), t.attempt(statement) AS a ORDER BY n;
ROLLBACK;

SELECT revoke_idempotency(r) FROM unnest('{idempotency_test_app,idempotency_test_reader,idempotency_test_operator,idempotency_test_tenant}'::regrole[]) AS r;
DROP EXTENSION idempotency CASCADE;
DROP TABLE call, seen;
REVOKE USAGE ON SCHEMA t FROM PUBLIC;
DROP ROLE idempotency_test_app, idempotency_test_reader, idempotency_test_operator, idempotency_test_tenant;
