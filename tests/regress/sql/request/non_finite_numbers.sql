-- NaN and infinities in a jsonb value are rejected, because a dump that contains them could not be restored.
-- JSON_QUERY, available since PostgreSQL 17, can produce them.
\i tests/regress/helpers/start.psql
INSERT INTO account VALUES (1, 1000);
SELECT run_sql_once('s', 'a:v1', 'used', '1', 'SELECT 1') IS NULL AS is_null;
SELECT state FROM begin_attempt('s', 'a:v1', 'attempt', '1', token => md5('')::uuid);
CREATE TABLE t.bodies (body jsonb);
SELECT current_setting('server_version_num')::int >= 170000 AS has_json_query \gset
\if :has_json_query
INSERT INTO t.bodies
SELECT body FROM unnest('{NaN,Infinity,-Infinity}'::float8[]) AS x,
     LATERAL (SELECT JSON_QUERY('1', '$x' PASSING x AS x)) AS q (n),
     unnest(ARRAY[n, jsonb_build_object('n', n), jsonb_build_array(repeat('x', 2000), jsonb_build_array(n))]) AS body;
\endif
SELECT count(*) = 9 * :'has_json_query'::boolean::int AS has_bodies FROM t.bodies;

-- Lists the calls that do not reject their body.
SELECT DISTINCT call, a.code, a.message FROM t.bodies AS b, unnest(ARRAY[
    $$run_sql_once('s', 'a:v1', 'new', %s, 'SELECT 1')$$,
    $$run_sql_once('s', 'a:v1', 'used', %s, 'SELECT 1')$$,
    $$run_sql_once('s', 'a:v1', 'new', '1', $c$SELECT %s$c$)$$,
    $$begin_attempt('s', 'a:v1', 'new', %s)$$,
    $$checkpoint_attempt('s', 'a:v1', 'attempt', md5('')::uuid, 'p', %s)$$,
    $$complete_attempt('s', 'a:v1', 'attempt', md5('')::uuid, %s)$$,
    $$accept_message('s', 'm', %s)$$,
    $$consume_once('s', md5('')::uuid, 1, 1, %s)$$,
    $$configure_operation('b:v1', jsonb_build_object('default_values', jsonb_build_object('a', %s)))$$]) AS call,
    t.attempt('SELECT ' || format(call, format('(SELECT body FROM t.bodies WHERE ctid = %L)', b.ctid))) AS a
 WHERE a.code IS DISTINCT FROM '22023';

DROP EXTENSION idempotency CASCADE;
