-- run_batch() applies a contract's redaction and comparison rules, and a grant's scopes, as run_once() does.
\i tests/regress/helpers/start.psql
CREATE FUNCTION t.echo(s text[], k text[], r jsonb[]) RETURNS TABLE (ordinality bigint, response jsonb)
LANGUAGE sql AS 'SELECT n, r FROM unnest(r) WITH ORDINALITY AS u (r, n)';
\set echo '''t.echo(text[], text[], jsonb[])'''
SELECT FROM configure_operation('a:v1', '{"ignored_paths": ["/sent"], "keep_request": "redacted",
    "redacted_request_paths": ["/card"], "keep_response": "redacted", "redacted_response_paths": ["/card"]}');

-- The first item gets the whole response. The second differs only in an ignored member, and the third in a redacted one.
SELECT verdict, replayed, response FROM run_batch('{s,s,s}', 'a:v1', '{k,k,k}',
    ARRAY['{"card": 4242, "sent": 1}', '{"card": 4242, "sent": 2}', '{"card": 1111, "sent": 1}']::jsonb[], :echo);
SELECT request, response FROM idempotency_record;
SELECT replayed, response FROM run_sql_once('s', 'a:v1', 'k', '{"card": 4242, "sent": 3}', 'SELECT 1');

-- Digests equal those of run_once(), which include the key.
SELECT FROM configure_operation('b:v1', '{"keep_request": "digest", "keep_response": "digest"}');
SELECT response FROM run_batch('{s}', 'b:v1', '{k}', '{5}', :echo);
CREATE TABLE t.of_the_batch AS SELECT request, comparison, response FROM idempotency_record WHERE operation = 'b:v1';
DELETE FROM idempotency_record;
SELECT response FROM run_sql_once('s', 'b:v1', 'k', '5', 'SELECT $1');
SELECT request IS NULL AS keeps_no_request FROM (
    TABLE t.of_the_batch INTERSECT SELECT request, comparison, response FROM idempotency_record) AS same;

-- One scope without a grant fails the call, also if its item is only a retry.
BEGIN;
CREATE ROLE regress_batch_scoped;
GRANT USAGE ON SCHEMA t TO regress_batch_scoped;
SELECT FROM grant_idempotency('regress_batch_scoped', 'use', '{t}');
SET LOCAL ROLE regress_batch_scoped;
SELECT code, reason FROM t.attempt(format($$SELECT run_batch('{t,s}', 'b:v1', '{k,k}', '{5,5}', %L)$$, :echo));
SELECT verdict FROM run_batch('{t,NULL}', 'b:v1', '{k,k}', '{5,5}', :echo);
ROLLBACK;
