-- Each function applies the right size limit, from the contract of its own operation. Every limit is the smallest of
-- the three in one contract and the largest in another, so a call that used a wrong limit would accept or reject too much.
\i tests/regress/helpers/start.psql
SELECT FROM configure_operation('a:v1', '{"max_key_bytes": 110, "max_request_bytes": 210, "max_response_bytes": 310, "key_required": false}') AS a,
            configure_operation('b:v1', '{"max_key_bytes": 220, "max_request_bytes": 320, "max_response_bytes": 120, "key_required": false}') AS b,
            configure_operation('c:v1', '{"max_key_bytes": 330, "max_request_bytes": 130, "max_response_bytes": 230, "key_required": false}') AS c,
            configure_operation('accept:v1', '{"max_request_bytes": 140}') AS accept;
CREATE FUNCTION t.echo(jsonb) RETURNS jsonb RETURN $1;
-- jsonb adds 12 bytes to a string.
CREATE FUNCTION t.body(bytes int) RETURNS jsonb RETURN to_jsonb(repeat('x', bytes - 12));
CREATE FUNCTION t.body_of(bytes jsonb) RETURNS jsonb RETURN t.body(bytes::int);
SELECT count(begin_attempt('s', o, 'stale', '1', '1 microsecond', md5('')::uuid)) FROM unnest('{a:v1,b:v1,c:v1}'::text[]) AS o;

-- Runs a call, in which $1 is the operation, $2 a size and $3 the token of the attempt. Rolls it back, and returns
-- its error.
CREATE FUNCTION t.error(call text, operation text, bytes int) RETURNS text LANGUAGE plpgsql AS $$
BEGIN
    EXECUTE 'SELECT FROM ' || call USING operation, bytes, md5('')::uuid;
    RAISE SQLSTATE 'T0000';
EXCEPTION
    WHEN SQLSTATE 'T0000' THEN RETURN NULL;
    WHEN OTHERS THEN RETURN SQLERRM;
END $$;
-- Returns "ok" if the call accepts this size, and rejects one more byte with an error that names the size.
CREATE FUNCTION t.limited_to(call text, operation text, bytes int) RETURNS text LANGUAGE sql AS $$
    SELECT COALESCE(at_the_limit, CASE WHEN above ~ format('at most %s\M', bytes) THEN 'ok' END, above, 'accepted')
      FROM t.error(call, operation, bytes) AS at_the_limit, t.error(call, operation, bytes + 1) AS above
$$;

SELECT call, t.limited_to(call, 'a:v1', 110) AS a, t.limited_to(call, 'b:v1', 220) AS b, t.limited_to(call, 'c:v1', 330) AS c
  FROM unnest(ARRAY[
    $$run_once('s', $1, repeat('k', $2), '1', 't.echo(jsonb)')$$,
    $$run_sql_once('s', $1, repeat('k', $2), '1', 'SELECT 1')$$,
    $$reserve_request('s', $1, repeat('k', $2), '1')$$,
    $$find_request('s', $1, repeat('k', $2))$$,
    $$abandon_request('s', $1, repeat('k', $2))$$,
    $$begin_attempt('s', $1, repeat('k', $2), '1')$$,
    $$find_attempt('s', $1, repeat('k', $2))$$]) AS call;

SELECT call, t.limited_to(call, 'a:v1', 210) AS a, t.limited_to(call, 'b:v1', 320) AS b, t.limited_to(call, 'c:v1', 130) AS c
  FROM unnest(ARRAY[
    $$run_sql_once('s', $1, 'k', t.body($2), 'SELECT 1')$$,
    $$run_sql_once('s', $1, NULL, t.body($2), 'SELECT 1')$$,
    $$reserve_request('s', $1, 'k', t.body($2))$$,
    $$begin_attempt('s', $1, 'k', t.body($2))$$,
    $$checkpoint_attempt('s', $1, 'stale', $3, 'sent', t.body($2))$$]) AS call;

SELECT call, t.limited_to(call, 'a:v1', 310) AS a, t.limited_to(call, 'b:v1', 120) AS b, t.limited_to(call, 'c:v1', 230) AS c
  FROM unnest(ARRAY[
    $$run_once('s', $1, 'k', to_jsonb($2), 't.body_of(jsonb)')$$,
    $$run_once('s', $1, NULL, to_jsonb($2), 't.body_of(jsonb)')$$,
    $$run_sql_once('s', $1, 'k', to_jsonb($2), 'SELECT t.body_of($1)')$$,
    $$reserve_request('s', $1, 'k', '1'); SELECT complete_request(t.body($2))$$,
    $$reserve_request('s', $1, 'k', '1'); SELECT complete_request('s', $1, 'k', t.body($2))$$,
    $$reserve_request('s', $1, 'k', '1'); SELECT refuse_request('s', $1, 'k', t.body($2))$$,
    $$complete_attempt('s', $1, 'stale', $3, t.body($2))$$,
    $$refuse_attempt('s', $1, 'stale', $3, t.body($2))$$,
    $$reconcile_attempt('s', $1, 'stale', 'completed', 'checked', t.body($2))$$]) AS call;

-- The limit of accept:v1 applies to accepted messages, but not to the message of a credit.
SELECT t.limited_to($$accept_message('s', 'm', t.body($2))$$, 'accept:v1', 140);
SELECT message_id, verdict FROM accept_messages('s', '{largest,too large}', ARRAY[t.body(140), t.body(141)]);
INSERT INTO account VALUES (1, 0);
SELECT consume_once('s', md5('')::uuid, 1, 5, t.body(1000));

-- max_response_bytes limits the texts of a stored refusal.
SELECT FROM configure_operation('refuse:v1', '{"save_refusals": true, "max_request_bytes": 20000, "max_response_bytes": 10000}');
SELECT state FROM run_sql_once('s', 'refuse:v1', 'k', '1', $$DO 'BEGIN RAISE ''%'', repeat(''x'', 30000); END'$$);
SELECT round(octet_length(message), -3) AS about FROM idempotency_record WHERE operation = 'refuse:v1';
