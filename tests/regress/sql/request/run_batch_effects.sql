-- The effect of run_batch() must answer each of its items. Otherwise nothing is stored.
\i tests/regress/helpers/start.psql
CREATE TABLE t.work (key text);
INSERT INTO account VALUES (1, 0);
SELECT FROM configure_operation('a:v1', '{"save_refusals": true, "max_response_bytes": 100, "transient_statuses": [503]}');

-- Runs a batch of two new items with an effect that writes, and then returns the rows of this query.
CREATE FUNCTION t.with_rows(query text, OUT result text, OUT code text, OUT message text) LANGUAGE plpgsql AS $$
BEGIN
    EXECUTE format('CREATE FUNCTION t.effect(s text[], k text[], r jsonb[]) RETURNS TABLE (n bigint, response jsonb)
                    LANGUAGE sql AS %L',
                   format('INSERT INTO t.work SELECT unnest(k); SELECT n::bigint, v::jsonb FROM (%s) AS q (n, v)', query));
    SELECT a.result, a.code, a.message INTO result, code, message FROM t.attempt($batch$
        SELECT array_agg(response)
          FROM run_batch('{s,s}', 'a:v1', '{a,b}', '{1,2}', 't.effect'::regproc::oid::regprocedure)$batch$) AS a;
    DROP FUNCTION t.effect;
END $$;

SELECT query, code, message FROM unnest(ARRAY[
    $$SELECT 1, '1' WHERE false$$,
    $$VALUES (1, '1')$$,
    $$VALUES (1, '1'), (1, '1')$$,
    $$VALUES (1, '1'), (2, '1'), (2, '1')$$,
    $$VALUES (1, '1'), (2, '1'), (3, '1')$$,
    $$VALUES (0, '1'), (1, '1')$$,
    $$VALUES (1, '1'), (NULL, '1')$$,
    $$VALUES (1, '1'), (2, '{"$http_status": 503}')$$,
    $$VALUES (1, '1'), (2, '{"$http_status": 99}')$$,
    $$VALUES (1, '1'), (2, '{"$http_status": "x"}')$$,
    $$VALUES (1, '1'), (2, repeat('9', 400))$$,
    -- An error that run_once() would store as a refusal.
    $$SELECT 1, debit_once(1, 'k', 1)$$,
    -- The effect uses its own keys.
    $$SELECT 1, (run_sql_once(s[2], 'a:v1', k[2], r[2], 'SELECT 1')).response$$,
    $$SELECT 1, response FROM run_batch(s, 'a:v1', k, r, 't.effect'::regproc::oid::regprocedure)$$
]) AS query, t.with_rows(query);
SELECT (SELECT count(*) FROM t.work) AS work, (SELECT count(*) FROM idempotency_record) AS records;

-- Inside the effect, its keys are acquired, and none of them is the current request.
SELECT result FROM t.with_rows($$SELECT 1, to_jsonb(state) FROM find_request(s[1], 'a:v1', k[1])
                                  UNION ALL SELECT 2, to_jsonb(count(*)) FROM current_request()$$);

-- The signature. A composite result and output parameters are suitable too.
CREATE TYPE t.answer AS (n bigint, response jsonb);
CREATE FUNCTION t.composite(text[], text[], jsonb[]) RETURNS SETOF t.answer LANGUAGE sql AS 'SELECT 1, $3[1]';
CREATE FUNCTION t.outputs(OUT n bigint, text[], text[], r jsonb[], OUT response jsonb) RETURNS SETOF record
LANGUAGE plpgsql AS 'BEGIN n := 1; response := r[1]; RETURN NEXT; END';
CREATE FUNCTION t.variadic(text[], text[], VARIADIC jsonb[]) RETURNS SETOF t.answer LANGUAGE sql AS 'SELECT 1, $3[1]';
CREATE FUNCTION t.one_row(text[], text[], jsonb[]) RETURNS t.answer LANGUAGE sql AS 'SELECT 1, $3[1]';
CREATE FUNCTION t.swapped(text[], text[], jsonb[]) RETURNS TABLE (r jsonb, n bigint) LANGUAGE sql AS 'SELECT $3[1], 1';
CREATE FUNCTION t.anonymous(text[], text[], jsonb[]) RETURNS SETOF record LANGUAGE sql AS 'SELECT 1::bigint, $3[1]';
CREATE FUNCTION t.two_arrays(text[], jsonb[]) RETURNS SETOF t.answer LANGUAGE sql AS 'SELECT 1, $2[1]';
SELECT name, result, code, message
  FROM unnest('{t.composite,t.outputs,t.variadic,t.one_row,t.swapped,t.anonymous,t.two_arrays,now,1,NULL}'::text[]) AS name,
       t.attempt(format($$SELECT response FROM run_batch('{s}', 'b:v1', ARRAY[%L], '{7}', %L::regproc::oid::regprocedure)$$,
                        concat('key ', name), name));

-- The client's encoding need not have the characters of a key.
SET client_encoding = 'LATIN1';
SELECT verdict FROM run_batch('{s}', 'b:v1', ARRAY[U&'key \20AC'], '{1}', 't.composite(text[], text[], jsonb[])');
RESET client_encoding;

-- The effect runs as the caller, who needs the privilege to execute it.
BEGIN;
CREATE ROLE regress_batch_caller;
GRANT USAGE ON SCHEMA t TO regress_batch_caller;
SELECT FROM grant_idempotency('regress_batch_caller', 'use', '{*}');
CREATE FUNCTION t.who(text[], text[], jsonb[]) RETURNS SETOF t.answer LANGUAGE sql
AS $$SELECT 1, jsonb_build_array(current_user, current_setting('search_path'))$$;
REVOKE EXECUTE ON FUNCTION t.composite FROM PUBLIC;
SET LOCAL ROLE regress_batch_caller;
SET LOCAL search_path = t, public;
SELECT response FROM run_batch('{s}', 'b:v1', '{who}', '{1}', 'who(text[], text[], jsonb[])');
SELECT code FROM attempt($$SELECT run_batch('{s}', 'b:v1', '{denied}', '{1}', 'composite(text[], text[], jsonb[])')$$);
ROLLBACK;

-- Batches leave an open reservation as it was, and it still cannot commit.
BEGIN;
SELECT state FROM reserve_request('s', 'b:v1', 'open', '1');
SELECT verdict FROM run_batch('{s}', 'b:v1', '{beside}', '{1}', 't.composite(text[], text[], jsonb[])');
SELECT request_key FROM current_request();
COMMIT;
BEGIN;
SET CONSTRAINTS ALL IMMEDIATE;
SELECT verdict FROM run_batch('{s}', 'b:v1', '{first}', '{1}', 't.composite(text[], text[], jsonb[])');
SELECT state FROM reserve_request('s', 'b:v1', 'open', '1');
SELECT verdict FROM run_batch('{s}', 'b:v1', '{beside}', '{1}', 't.composite(text[], text[], jsonb[])');
SELECT state FROM complete_request('1');
SELECT verdict FROM run_batch('{s}', 'b:v1', '{last}', '{1}', 't.composite(text[], text[], jsonb[])');
COMMIT;
SELECT request_key, state FROM idempotency_record WHERE request_key !~ '^key ' ORDER BY 1;
