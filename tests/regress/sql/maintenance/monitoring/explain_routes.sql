-- explain_request() shows the stored request and response of an HTTP route, but only with access support or operate.
\i tests/regress/helpers/start.psql
CREATE FUNCTION t.response(body bytea) RETURNS jsonb
RETURN jsonb_build_object('version', 1, 'headers', '[]'::jsonb, 'body', encode(body, 'base64'));
CREATE TABLE t.stored (key text, response jsonb, path text DEFAULT '/orders');
INSERT INTO t.stored VALUES
    ('json', t.response(convert_to('{"name": "Zoë"}', 'UTF8'))),
    ('empty', t.response('')),
    ('binary', t.response('\x1f8b00ff')),
    ('escape sequence', t.response('\x1b5b324a')),
    ('long', t.response(convert_to('x' || repeat('é', 1500), 'UTF8'))),
    -- An operator's verdict can store any JSON.
    ('not base64', '{"version": 1, "body": "A==="}'),
    ('verdict', '[1]');
INSERT INTO t.stored VALUES ('control character', t.response('ok'), E'/caf\u00e9\u001b[2J');
BEGIN;
SELECT count(*) FROM t.stored, reserve_request('s', 'http:v1', key, jsonb_build_object('method', 'POST', 'path', path));
SELECT count(*) FROM t.stored, complete_request('s', 'http:v1', key, response, 201);
COMMIT;
SELECT key, regexp_replace(line, 'é{200}é*', '(many é)') AS line
  FROM t.stored, explain_request('s', 'http:v1', key) AS line WHERE line !~ '^Completed';

-- Other requests and responses are never shown.
SELECT state FROM run_sql_once('s', 'a:v1', 'k', '{"path": "/secret"}', $$SELECT 'secret'::text$$);
SELECT count(*), bool_or(line ~ 'secret') AS shows_a_value FROM explain_request('s', 'a:v1', 'k') AS line;

-- Returns the first word of each line for a role with this access level, or the SQLSTATE.
CREATE FUNCTION t.explain_as(access text) RETURNS text LANGUAGE plpgsql AS $$
BEGIN
    CREATE ROLE idempotency_test_role;
    PERFORM grant_idempotency(to_regrole('idempotency_test_role'), access, '{*}');
    SET LOCAL ROLE idempotency_test_role;
    RAISE '%', ARRAY(SELECT split_part(line, ' ', 1) FROM explain_request('s', 'http:v1', 'json') AS line);
EXCEPTION WHEN OTHERS THEN
    RETURN CASE SQLSTATE WHEN 'P0001' THEN SQLERRM ELSE SQLSTATE END;
END $$;
SELECT access, t.explain_as(access) FROM unnest('{use,read,support,operate}'::text[]) AS access;
