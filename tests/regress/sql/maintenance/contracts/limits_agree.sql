-- Each limit in the reference is the one that calls enforce.
\i tests/regress/helpers/start.psql
\set reference `sed -n '/^## Limits/,/^## [^L]/p' docs/reference-errors.md`
CREATE TABLE t.documented AS
SELECT m[1] AS name, replace(m[2], ',', '')::int * CASE m[3] WHEN 'MiB' THEN 1048576 ELSE 1 END AS value
  FROM regexp_matches(:'reference', '^\| ([^|]+) \| ([0-9,]+) (\w+) \|$', 'gn') AS m;
CREATE SEQUENCE t.keys;
CREATE FUNCTION t.key() RETURNS text LANGUAGE sql RETURN 'k' || nextval('t.keys') || ':v1';
CREATE FUNCTION t.nested(levels int) RETURNS jsonb LANGUAGE sql
RETURN (repeat('{"a":', levels) || '1' || repeat('}', levels))::jsonb;

-- Each call must accept the documented limit in place of %s, and reject the limit plus one with an error that names it.
-- An operation's name has one error for both its length and its form.
CREATE TABLE t.probe (name, call) AS VALUES
    ('Scope, operation, subscriber, stream or message ID', $$accept_message(repeat('s', %s), t.key())$$),
    ('Scope, operation, subscriber, stream or message ID', $$configure_operation(lpad(':v1', %s, 'a'), '{}')$$),
    ('Request key, by default', $$run_sql_once('s', 'a:v1', repeat('k', %s), '1', 'SELECT 1')$$),
    ('Request key, with `max_key_bytes`', $$configure_operation(t.key(), jsonb_build_object('max_key_bytes', %s))$$),
    ('Request key, with `max_key_bytes`', $$forget_request('s', 'a:v1', repeat('k', %s))$$),
    -- jsonb adds 12 bytes to a string.
    ('Request, response or message, by default', $$accept_message('s', t.key(), to_jsonb(repeat('x', %s - 12)))$$),
    ('Request, response or message, with a contract', $$configure_operation(t.key(), jsonb_build_object('max_request_bytes', %s))$$),
    ('Nesting of a request, response or message', $$accept_message('s', t.key(), t.nested(%s))$$),
    ('Batch of items, messages or positions', $$count(*) FROM accept_positions('s', t.key(), array_fill(1::int8, ARRAY[%s]))$$),
    ('`max_rows` of `find_recoverable_attempts`', $$count(*) FROM find_recoverable_attempts('a:v1', '0', %s)$$),
    ('`max_rows` of `claim_stale_attempts`', $$count(*) FROM claim_stale_attempts(%s)$$),
    ('Lease', $$begin_attempt('s', 'a:v1', t.key(), '1', make_interval(days => %s))$$),
    ('Lease', $$configure_operation(t.key(), jsonb_build_object('lease', make_interval(days => %s)))$$),
    ('Note', $$mark_attempt_unknown('s', 'a:v1', 'noted', md5('')::uuid, repeat('n', %s))$$),
    ('`default_values`, as text', $$configure_operation(t.key(), jsonb_build_object('default_values', jsonb_build_object('a', repeat('x', %s - 9))))$$),
    ('Nesting of `default_values`', $$configure_operation(t.key(), jsonb_build_object('default_values', t.nested(%s)))$$);
SELECT lease_until BETWEEN now() + o.lease AND clock_timestamp() + o.lease AS has_default_lease
  FROM begin_attempt('s', 'a:v1', 'noted', '1', token => md5('')::uuid),
       (SELECT substring(:'reference' FROM 'default lease is (\d+ seconds)')::interval) AS o (lease);

SELECT name, p.call, most.message AS at_the_limit, more.message AS above_the_limit
  FROM t.probe AS p FULL JOIN t.documented AS d USING (name),
       t.attempt('SELECT ' || format(p.call, d.value)) AS most, t.attempt('SELECT ' || format(p.call, d.value + 1)) AS more
 WHERE most.code = '22023' OR more.code IS DISTINCT FROM '22023' OR d.value IS NULL
    OR more.message !~ format('\m(%s|%s MiB)\M|^operation must be a name', d.value, d.value / 1048576);

DROP EXTENSION idempotency CASCADE;
