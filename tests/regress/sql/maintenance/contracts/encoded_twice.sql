-- A contract's paths match nothing inside a string, so a body that a driver has encoded twice must not be stored.
\i tests/regress/helpers/start.psql
\i tests/regress/helpers/attempts.psql
CREATE FUNCTION t.encode(text) RETURNS jsonb LANGUAGE sql RETURN to_jsonb($1);
CREATE FUNCTION t.card() RETURNS jsonb LANGUAGE sql RETURN t.encode('{"id": 7, "card": "4242"}');
CREATE FUNCTION t.echo(text[], text[], jsonb[]) RETURNS TABLE (n bigint, response jsonb) LANGUAGE sql
AS 'SELECT n, r FROM unnest($3) WITH ORDINALITY AS u (r, n)';
SELECT state FROM run_sql_once('s', 'ignore:v1', 'old', t.encode('{"try": 1}'), 'SELECT 1');
SELECT FROM (VALUES ('accept:v1', '{"keep_request": "redacted", "redacted_request_paths": ["/card"]}'),
                    ('request:v1', '{"keep_request": "redacted", "redacted_request_paths": ["/card"]}'),
                    ('response:v1', '{"keep_response": "redacted", "redacted_response_paths": ["/card"]}'),
                    ('ignore:v1', '{"ignored_paths": ["/try"]}'),
                    ('default:v1', '{"default_values": {"try": 1}}')) AS c (operation, settings),
            configure_operation(operation, settings::jsonb);

SELECT a.code, a.message FROM unnest(ARRAY[
    $$accept_message('s', 'm', t.card())$$,
    $$accept_message('s', 'm', t.encode(t.card()::text))$$,
    $$reserve_request('s', 'request:v1', 'k', t.card())$$,
    $$begin_attempt('s', 'request:v1', 'k', t.card())$$,
    $$run_sql_once('s', 'ignore:v1', 'k', t.encode(' []'), 'SELECT 1')$$,
    $$run_sql_once('s', 'default:v1', 'k', t.card(), 'SELECT 1')$$,
    $$run_sql_once('s', 'response:v1', 'k', '1', 'SELECT t.card()')$$,
    $$complete_request(t.card()) FROM reserve_request('s', 'response:v1', 'k', '1')$$,
    $$run_batch('{s}', 'response:v1', '{k}', ARRAY[t.card()], 't.echo(text[], text[], jsonb[])')$$
]) AS call, t.attempt('SELECT ' || call) AS a;

-- In a batch, only that item fails. Other strings are valid.
SELECT verdict FROM accept_messages('s', '{a,b,c}', ARRAY[t.card(), t.encode('[urgent] {name}'), '{"card": "4242"}']);
SELECT verdict FROM run_batch('{s,s}', 'request:v1', '{a,b}', ARRAY[t.card(), t.encode('1')],
                              't.echo(text[], text[], jsonb[])');
-- A record from before the contract replays, and a body that has no paths is stored.
SELECT replayed FROM run_sql_once('s', 'ignore:v1', 'old', t.encode('{"try": 1}'), 'SELECT 1');
SELECT response FROM run_sql_once('s', 'request:v1', 'k', '1', $$SELECT t.encode('{}')$$);

-- An attempt keeps its outcome. Its response stays a string, which is redacted whole unless it holds a jsonb container.
CREATE TABLE t.response (key text, response jsonb);
INSERT INTO t.response VALUES ('twice', t.card()), ('three times', t.encode(t.card()::text)),
    ('zero', t.encode('{"card": "4242\u0000"}')), ('overflow', t.encode('{"card": "4242", "n": 1e999999}')),
    ('deep', t.encode(repeat('[', 100000) || '"4242"' || repeat(']', 100000))),
    ('long', t.encode('{"card": "4242", "n": [1e131071' || repeat(',1e131071', 200) || ']}'));
SELECT count(*) FROM t.response, begin_attempt('s', 'response:v1', key, '1', token => :a);
SELECT key, c.state, c.response = r.response AS is_returned_whole
  FROM t.response AS r, complete_attempt('s', 'response:v1', key, :a, r.response) AS c;
SELECT key, c.replayed, b.response
  FROM t.response AS r, complete_attempt('s', 'response:v1', key, :a, r.response) AS c,
       begin_attempt('s', 'response:v1', key, '1') AS b;
SELECT state FROM begin_attempt('s', 'response:v1', 'reconciled', '1', token => :a);
SELECT state FROM mark_attempt_unknown('s', 'response:v1', 'reconciled', :a);
SELECT state FROM reconcile_attempt('s', 'response:v1', 'reconciled', 'completed', 'checked', t.card());

SELECT (SELECT count(*) FROM idempotency_record WHERE concat(request, response) ~ '4242') AS records,
       (SELECT count(*) FROM accepted_message WHERE message::text ~ '4242') AS messages;
