-- find_request() and abandon_request() on consume:v1, where the scope is the subscriber and the key is
-- the message ID. Both report a consumed message as completed. An undelivered message cannot be
-- abandoned, because its account is unknown.
\i tests/regress/helpers/start.psql
\i tests/regress/helpers/effects.psql
\pset null '(null)'
INSERT INTO account VALUES (1, 1000), (2, 1000);
SELECT consume_once('inbox', 'a0000000-0000-0000-0000-000000000001', 1, 5, '{"n": 1}'),
       consume_once('inbox', 'a0000000-0000-0000-0000-000000000002', 2, 5);
SELECT n, f.state, f.replayed, f.response, f.http_status, f.created_at IS NOT NULL AS created, f.completed_at >= f.created_at AS ends_after
  FROM generate_series(1, 3) AS n, find_request('inbox', 'consume:v1', 'a0000000-0000-0000-0000-00000000000' || n) AS f ORDER BY n;
-- Another subscriber finds no record. The message ID is case-insensitive.
SELECT count(*) FROM find_request('outbox', 'consume:v1', 'a0000000-0000-0000-0000-000000000001');
SELECT state FROM find_request('inbox', 'consume:v1', 'A0000000-0000-0000-0000-000000000001');
SELECT n, o.* FROM generate_series(1, 3) AS n,
       t.outcome(format('SELECT * FROM abandon_request(''inbox'', ''consume:v1'', ''a0000000-0000-0000-0000-00000000000%s'')', n)) AS o ORDER BY n;
SELECT detail, hint FROM t.attempt($$SELECT abandon_request('inbox', 'consume:v1', 'a0000000-0000-0000-0000-000000000003')$$);
-- The message that could not be abandoned can still be consumed, and is then reported as completed.
SELECT consume_once('inbox', 'a0000000-0000-0000-0000-000000000003', 1, 5);
SELECT state, replayed FROM abandon_request('inbox', 'consume:v1', 'a0000000-0000-0000-0000-000000000003');
-- A key that is not a UUID is rejected. reserve_request() and run_sql_once() reject the built-in operation.
SELECT n, o.code, o.reason, o.message FROM (VALUES
    (1, $$SELECT * FROM find_request('inbox', 'consume:v1', 'm-1')$$),
    (2, $$SELECT * FROM abandon_request('inbox', 'consume:v1', 'm-1')$$),
    (3, $$SELECT * FROM find_request('inbox', 'consume:v1', 'a000000000000000000000000000000001')$$),
    (4, $$SELECT * FROM reserve_request('inbox', 'consume:v1', 'a0000000-0000-0000-0000-000000000004', '1')$$),
    (5, $$SELECT * FROM run_sql_once('inbox', 'consume:v1', 'a0000000-0000-0000-0000-000000000004', '1', 'SELECT 1')$$)) AS v (n, statement),
    t.outcome(statement) AS o ORDER BY n;
-- In a read-only transaction, both functions return an existing record. Abandoning an unknown message raises 25006.
BEGIN READ ONLY;
SELECT state FROM find_request('inbox', 'consume:v1', 'a0000000-0000-0000-0000-000000000001');
SELECT state FROM abandon_request('inbox', 'consume:v1', 'a0000000-0000-0000-0000-000000000001');
SELECT o.code FROM t.outcome($$SELECT * FROM abandon_request('inbox', 'consume:v1', 'a0000000-0000-0000-0000-000000000009')$$) AS o;
COMMIT;

-- If row security hides an account from the caller, its messages are reported as if they did not exist.
CREATE ROLE idempotency_test_app;
SELECT grant_idempotency('idempotency_test_app', 'use', scopes => '{*}');
GRANT SELECT, UPDATE ON account TO idempotency_test_app;
GRANT USAGE ON SCHEMA t TO idempotency_test_app;
CREATE POLICY own_account ON account USING (account_id = 1);
ALTER TABLE account ENABLE ROW LEVEL SECURITY;
SET ROLE idempotency_test_app;
SELECT n, f.state FROM generate_series(1, 2) AS n,
       find_request('inbox', 'consume:v1', 'a0000000-0000-0000-0000-00000000000' || n) AS f ORDER BY n;
SELECT n, o.state, o.code, o.reason, o.message FROM unnest('{1,2,9}'::int[]) AS n,
       t.outcome(format('SELECT * FROM abandon_request(''inbox'', ''consume:v1'', ''a0000000-0000-0000-0000-00000000000%s'')', n)) AS o ORDER BY n;
SELECT a.message = b.message AND a.detail = b.detail AND a.hint = b.hint AS "told alike"
  FROM t.attempt($$SELECT abandon_request('inbox', 'consume:v1', 'a0000000-0000-0000-0000-000000000002')$$) AS a,
       t.attempt($$SELECT abandon_request('inbox', 'consume:v1', 'a0000000-0000-0000-0000-000000000009')$$) AS b;
RESET ROLE;
SELECT * FROM t.store();
