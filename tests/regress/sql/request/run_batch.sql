-- run_batch() calls its effect once with the new items, gives each item a verdict, and shares its records with
-- run_once().
\i tests/regress/helpers/start.psql
\i tests/regress/helpers/effects.psql
CREATE TABLE t.call (scopes text[], keys text[], requests jsonb[]);
-- Returns each request as its response, in reverse order. For the request 1, the response is SQL NULL.
CREATE FUNCTION t.echo(scopes text[], keys text[], requests jsonb[]) RETURNS TABLE (ordinality bigint, response jsonb)
LANGUAGE sql AS $$
    INSERT INTO t.call VALUES (scopes, keys, requests);
    SELECT n, NULLIF(r, '1') FROM unnest(requests) WITH ORDINALITY AS u (r, n) ORDER BY n DESC
$$;
\set echo '''t.echo(text[], text[], jsonb[])'''
SELECT FROM configure_operation('a:v1', '{"save_refusals": true, "max_request_bytes": 100, "max_key_bytes": 10}');
SELECT (run_once('s', 'a:v1', 'single', '{"reply": 7}', 'pay(jsonb)')).state,
       (run_once('s', 'a:v1', 'refused', '{"raise": "P0001"}', 'pay(jsonb)')).state,
       (run_once('s', 'a:v1', 'erased', '{}', 'pay(jsonb)')).state, (abandon_request('s', 'a:v1', 'canceled')).state;
SELECT forget_request('s', 'a:v1', 'erased');

CREATE TABLE t.item (n serial, scope text, key text, request jsonb, remark text);
INSERT INTO t.item (scope, key, request, remark) VALUES
    ('s', 'z', '1', 'comes first, although its key sorts last'),
    ('s', 'b', '{"n": 1.0}', 'is new'),
    ('t', 'z', '2', 'is new for this scope'),
    ('s', 'b', '{"n": 1}', 'repeats an item'),
    ('s', 'z', '3', 'reuses a key'),
    ('s', 'status', '{"$http_status": 402, "n": 1}', 'sets its status'),
    ('s', 'single', '{"reply": 7}', 'repeats the single call'),
    ('s', 'single', '8', 'reuses its key'),
    ('s', 'refused', '{"raise": "P0001"}', 'repeats the refused call'),
    ('s', 'erased', '{}', 'was erased'),
    ('s', 'canceled', '1', 'was abandoned'),
    (' ', 'k', '1', 'is invalid'),
    (NULL, 'k', '1', 'is invalid'),
    ('s', NULL, '1', 'is invalid'),
    ('s', '', '1', 'is invalid'),
    ('s', 'k', NULL, 'is invalid'),
    ('s', 'longer than 10', '1', 'exceeds a limit of the contract'),
    ('s', 'large', to_jsonb(repeat('x', 100)), 'exceeds a limit of the contract'),
    ('s', 'z', to_jsonb(repeat('x', 100)), 'exceeds it, and reuses a key'),
    ('s', 'k', to_jsonb(repeat('x', 100)), 'exceeds it, with a later item''s key'),
    ('s', 'k', '4', 'has the key of invalid items');
CREATE VIEW t.delivery AS
    SELECT i.remark, b.verdict, b.replayed, b.response, b.sqlstate, b.request_key IS NOT DISTINCT FROM i.key AS same_key
      FROM run_batch(ARRAY(SELECT scope FROM t.item ORDER BY n), 'a:v1', ARRAY(SELECT key FROM t.item ORDER BY n),
                     ARRAY(SELECT request FROM t.item ORDER BY n), :echo) AS b
      JOIN t.item AS i ON i.n = b.ordinality ORDER BY i.n;
TABLE t.delivery;
TABLE t.call;
SELECT request_key, state, response, http_status, ends_after_it_began FROM t.kept();

-- A redelivery gets the same results, even under stricter limits. It neither calls the effect nor writes.
SELECT FROM configure_operation('a:v1', '{"max_request_bytes": 1, "max_key_bytes": 1}');
BEGIN;
TABLE t.delivery;
SELECT count(*) AS calls, pg_current_xact_id_if_assigned() IS NULL AS wrote_nothing FROM t.call;
COMMIT;
BEGIN READ ONLY;
SELECT count(*) FILTER (WHERE replayed) AS replayed FROM t.delivery;
SELECT code FROM t.attempt(format($$SELECT run_batch('{s}', 'b:v1', '{new}', '{1}', %L)$$, :echo));
COMMIT;
SELECT state, replayed, response, http_status
  FROM run_once('s', 'a:v1', 'status', '{"$http_status": 402, "n": 1}', 'pay(jsonb)');

-- The arguments.
SELECT count(*) FROM run_batch('{}', 'b:v1', '{}', '{}', :echo);
SELECT ordinality, request_key, response FROM run_batch('[0:1]={s,s}', 'b:v1', '[5:6]={p,q}', '[-1:0]={5,6}', :echo);
SELECT code, message
  FROM unnest(ARRAY[$$NULL, 'b:v1', '{}', '{}'$$, $$'{s}', 'b:v1', '{a,b}', '{1,1}'$$, $$'{s}', 'b:v1', '{a}', '{}'$$,
                    $$'{s}', 'b:v1', '{a}', '{{1}}'$$, $$'{s}', 'b', '{a}', '{1}'$$, $$'{1}', 'debit:v1', '{a}', '{1}'$$,
                    $$'{s}', 'b:v1', array_fill('a'::text, '{10001}'), '{1}'$$]) AS arguments,
       t.attempt(format('SELECT run_batch(%s, %L)', arguments, :echo));
SELECT code, message FROM t.attempt(format($$SELECT run_batch('{s}', 'b:v1', '{a}', '{1}', %L, '-1 s')$$, :echo));

-- A missing contract, and a key that an attempt holds, fail the call instead of one item.
SET idempotency.unknown_operations = refuse;
SELECT code, message FROM t.attempt(format($$SELECT run_batch('{s,s}', 'b:v1', '{p,new}', '{5,1}', %L)$$, :echo));
SELECT verdict, replayed FROM run_batch('{s}', 'b:v1', '{p}', '{5}', :echo);
RESET idempotency.unknown_operations;
SELECT state FROM begin_attempt('s', 'b:v1', 'attempt', '1');
SELECT code, message, context ~ 'key "attempt"' AS names_the_key
  FROM t.attempt(format($$SELECT run_batch('{s,s}', 'b:v1', '{new,attempt}', '{1,1}', %L)$$, :echo));

-- A batch of the largest size, in which each key appears twice.
SELECT replayed, count(*), bool_and(response = to_jsonb(request_key)) AS has_its_response
  FROM (SELECT ARRAY(SELECT md5((generate_series(1, 10000) % 5000)::text))) AS k (keys),
       run_batch(array_fill('s'::text, '{10000}'), 'c:v1', keys, ARRAY(SELECT to_jsonb(unnest(keys))), :echo)
 GROUP BY 1 ORDER BY 1;
