-- A role with 'read' access can run the queries of the Grafana dashboard and its four alerts, and each alert fires in
-- its situation. Before PostgreSQL 17, the alert on late retries has no data unless the library is preloaded.
\i tests/regress/helpers/start.psql
\set dashboard `cat examples/grafana/grafana-dashboard.json`
\set alerts `cat examples/grafana/grafana-alerts.json`
CREATE ROLE idempotency_test_grafana;
SELECT grant_idempotency('idempotency_test_grafana', 'read', scopes => '{*}');
GRANT USAGE ON SCHEMA t TO idempotency_test_grafana;
CREATE TABLE t.panel AS
    SELECT p ->> 'title' AS title, q #>> '{}' AS query
      FROM jsonb_array_elements(:'dashboard'::jsonb -> 'panels') AS p, jsonb_path_query(p, '$.targets[*].rawSql') AS q;
CREATE TABLE t.alert AS
    SELECT r ->> 'title' AS title, r #>> '{data,0,model,rawSql}' AS query, (r #>> '{data,1,model,conditions,0,evaluator,params,0}')::float8 AS threshold
      FROM jsonb_path_query(:'alerts'::jsonb, '$.groups[*].rules[*]') AS r;
GRANT SELECT ON t.panel, t.alert TO idempotency_test_grafana;
CREATE FUNCTION t.fires(query text, threshold float8) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE fires boolean;
BEGIN
    -- A row's only numeric column is its value. The other columns are labels.
    EXECUTE format('SELECT COALESCE(bool_or(value::text::float8 > $1), false) FROM (%s) AS q, jsonb_each(to_jsonb(q)) AS v (name, value)
                     WHERE jsonb_typeof(value) = ''number''', query) INTO fires USING threshold;
    RETURN fires;
END $$;

SET ROLE idempotency_test_grafana;
SELECT title, code, message FROM t.panel, t.attempt(query) ORDER BY title COLLATE "C";
SELECT title, threshold, t.fires(query, threshold) FROM t.alert ORDER BY title COLLATE "C";

RESET ROLE;
SELECT define_operation('visit:v1', retention => '10 days');
INSERT INTO idempotency_record (scope, operation, request_key, state, request, response, http_status, created_at, completed_at)
SELECT 's', 'visit:v1', days, 'completed', '{}', '{}', 200, now() - make_interval(days => days), now() - make_interval(days => days) FROM unnest('{1,9,13}'::int[]) AS days;
INSERT INTO idempotency_record (scope, operation, request_key, state, attempt, token, lease_until)
VALUES ('s', 'charge:v1', 'k', 'unknown', 1, gen_random_uuid(), now() - interval '1 hour');
SELECT state, replayed FROM run_sql_once('s', 'visit:v1', '9', '{}', 'SELECT 1');
INSERT INTO account VALUES (1, 1000);
BEGIN;
SELECT debit_once(1, 'k', 100);
PREPARE TRANSACTION 'idempotency_test_grafana';
SET ROLE idempotency_test_grafana;
SELECT title, code, message FROM t.panel, t.attempt(query) WHERE code IS NOT NULL;
-- The transaction has only just been prepared, so use a threshold of zero for that alert.
SELECT title, t.fires(query, CASE WHEN title LIKE '%prepared%' THEN 0 ELSE threshold END) FROM t.alert ORDER BY title COLLATE "C";
RESET ROLE;
ROLLBACK PREPARED 'idempotency_test_grafana';
