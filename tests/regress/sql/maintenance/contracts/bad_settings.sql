-- configure_operation() rejects, or warns about, some values that the table's constraint must accept.
\i tests/regress/helpers/start.psql
SELECT configure_operation('a:v1', '{}');

-- These intervals are rejected. A year counts as 365.25 days, so they are negative or zero, although
-- they compare as greater than '0'.
SELECT setting, string_agg(DISTINCT COALESCE(a.code || ' ' || a.message, 'accepted'), '; ') AS errors
  FROM unnest('{retention,tombstone_retention,retry_window,lease}'::text[]) AS setting,
       unnest('{361 days -1 year,365 days 6 hours -1 year}'::text[]) AS value,
       unnest('{a:v1,b:v1}'::text[]) AS operation,
       t.attempt(format('SELECT configure_operation(%L, %L)', operation, jsonb_build_object(setting, value))) AS a
 GROUP BY setting ORDER BY setting COLLATE "C";
SELECT a.code, a.message FROM unnest(ARRAY[
    $$configure_operation('a:v1', '{"repeatable_for": "361 days -1 year"}')$$,
    $$configure_operation('a:v1', '{"wait_timeout": "361 days -1 year"}')$$,
    $$begin_attempt('s', 'a:v1', 'k', '{}', lease => '361 days -1 year')$$,
    $$accept_message('s', 'm', wait_timeout => '361 days -1 year')$$]) AS call, t.attempt('SELECT ' || call) AS a;
SELECT configure_operation('a:v1', '{"retention": "1 year -1 day"}');

-- An interval string without a unit is read as seconds, with a warning unless it is zero.
SELECT configure_operation('a:v1', '{"retention": "172800", "wait_timeout": " 2000 ", "lease": "1.5"}');
SELECT configure_operation('a:v1', '{"wait_timeout": "0", "lease": "00:01", "retention": "2d", "max_key_bytes": "90"}');

-- default_values is rejected if it is nested more than 64 levels deep, or exceeds 1 MiB as text.
CREATE FUNCTION t.nested(levels int) RETURNS jsonb LANGUAGE sql
RETURN (repeat('{"a":', levels) || '1' || repeat('}', levels))::jsonb;
SELECT a.code, a.message FROM unnest(ARRAY[
    $$configure_operation('b:v1', jsonb_build_object('default_values', t.nested(4900)))$$,
    $$configure_operation('b:v1', jsonb_build_object('default_values', t.nested(100)))$$,
    -- Its text would exceed the largest possible allocation.
    $$configure_operation('b:v1', jsonb_build_object('default_values', jsonb_build_object('a', array_fill(1e131071, '{9000}'))))$$,
    $$configure_operation('a:v1', jsonb_build_object('default_values', jsonb_build_object('a', repeat('x', 9000000))))$$]) AS call,
    t.attempt('SELECT ' || call) AS a;

DROP EXTENSION idempotency CASCADE;
