-- For a first column of any type in the catalog, run_sql_once() returns a response or a meaningful error.
\i tests/regress/helpers/start.psql
\pset null '(null)'

CREATE SEQUENCE t.keys;
CREATE FUNCTION t.reply(command text, OUT response text, OUT code text, OUT message text) LANGUAGE plpgsql AS $$
BEGIN
    SELECT o.response INTO STRICT response
      FROM run_sql_once('types', 'type:v1', 'k' || nextval('t.keys'), '{}', command) AS o;
EXCEPTION WHEN OTHERS THEN
    GET STACKED DIAGNOSTICS code = RETURNED_SQLSTATE, message = MESSAGE_TEXT;
END $$;
-- For comparison, returns what to_jsonb() makes of the same column in an ordinary query.
CREATE FUNCTION t.in_a_statement(command text, OUT response text) LANGUAGE plpgsql AS $$
BEGIN
    EXECUTE format('SELECT to_jsonb(c)::text FROM (%s) AS s (c)', command) INTO response;
END $$;

-- Pseudo-types, domains, composite types and special values.
CREATE FUNCTION does_it(request jsonb) RETURNS void LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION many_times(n int) RETURNS SETOF void LANGUAGE sql AS 'SELECT NULL::void FROM generate_series(1, n)';
CREATE PROCEDURE answers_nothing(request jsonb) LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION some_row() RETURNS record LANGUAGE sql AS $$SELECT 1, 'x'::text$$;
CREATE DOMAIN positive AS int CHECK (VALUE > 0);
CREATE DOMAIN positives AS positive[];
CREATE DOMAIN document AS jsonb;
CREATE TYPE mood AS ENUM ('well', 'unwell');
CREATE TYPE pair AS (a positive, b mood);
CREATE DOMAIN known_pair AS pair CHECK ((VALUE).a IS NOT NULL);
CREATE TYPE span AS RANGE (subtype = positive);
CREATE TYPE empty AS ();
CREATE TABLE statistics AS SELECT 7 AS n FROM generate_series(1, 100);
ANALYZE statistics;
SELECT command, r.* FROM (VALUES
    (1, $$SELECT pg_notify('ch', 'x')$$),
    (2, $$SELECT does_it($1)$$),
    (3, $$SELECT many_times(2)$$),
    (4, $$SELECT NULL::void$$),
    (5, $$SELECT ''::void$$),
    (6, $$CALL answers_nothing($1)$$),
    (7, $$SELECT $1$$),
    (8, $$SELECT textout('a "text"')$$),
    (9, $$SELECT 'x'$$),
    (10, $$SELECT 'x'::unknown$$),
    (11, $$SELECT NULL$$),
    (12, $$SELECT ROW(1, 'x', ROW(NULL, 2.50))$$),
    (13, $$SELECT ROW()$$),
    (14, $$SELECT some_row()$$),
    (15, $$SELECT ARRAY[ROW(1), ROW(2)]$$),
    (16, $$SELECT 7::positive$$),
    (17, $$SELECT '{7,8}'::positives$$),
    (18, $$SELECT '{"a": 1}'::document$$),
    (19, $$SELECT ARRAY['{"a": 1}'::document, 'null']$$),
    (20, $$SELECT 'unwell'::mood$$),
    (21, $$SELECT ROW(1, 'well')::pair$$),
    (22, $$SELECT ROW(1, 'well')::known_pair$$),
    (23, $$SELECT ARRAY[ROW(1, 'well')::known_pair]$$),
    (24, $$SELECT ROW()::empty$$),
    (25, $$SELECT '[1,5)'::span$$),
    (26, $$SELECT '{[1,5),[7,8)}'::span_multirange$$),
    (27, $$SELECT stavalues1 FROM pg_statistic WHERE starelid = 'statistics'::regclass$$),
    (28, $$SELECT suppress_redundant_updates_trigger()$$),
    (29, $$SELECT '{{1,2},{3,NULL}}'::int[]$$),
    (30, $$SELECT '[3:4]={1,2}'::int[]$$),
    (31, $$SELECT '{}'::int[]$$),
    (32, $$SELECT 'NaN'::numeric$$),
    (33, $$SELECT 'infinity'::timestamptz$$),
    (34, $$SELECT '"\u0000"'::json$$),
    (35, $$SELECT '{"b": 1, "a": 2, "b": 3}'::json$$),
    (36, $$SELECT (SELECT s FROM statistics AS s LIMIT 1)$$)) AS v (n, command),
       t.reply(command) AS r
 ORDER BY n;

-- A custom cast to json is used, as in to_jsonb(), and it sees the command's changes.
CREATE TABLE seen (n int);
CREATE FUNCTION mood_to_json(mood) RETURNS json STABLE LANGUAGE sql AS $$SELECT json_build_object('mood', $1::text, 'rows', (SELECT count(*) FROM seen))$$;
CREATE CAST (mood AS json) WITH FUNCTION mood_to_json(mood);
SELECT response FROM t.reply($$INSERT INTO seen VALUES (1), (2) RETURNING 'well'::mood$$);
DROP CAST (mood AS json);

-- Try every type in pg_type, with a value if one of these literals is valid for it, and otherwise with NULL.
CREATE FUNCTION t.value(type regtype, OUT command text) LANGUAGE plpgsql AS $$
DECLARE
    literal text;
    given text;
BEGIN
    FOREACH literal IN ARRAY ARRAY['1', 'a', '{}', '()', '(1)', '(1,1)', '((1,1),(2,2))', '[(1,1),(2,2)]', '<(1,1),1>', '{1,1,1}',
        '2026-01-02', '10:00', '1 day', '[1,2)', '[2026-01-02,2026-01-03)', '00000000-0000-0000-0000-00000000000a', '127.0.0.1', '127.0.0.0/8',
        '08:00:2b:01:02:03', '08:00:2b:01:02:03:04:05', '0/1', '1:1:', 'a & b', '$.a', 'pg_class', '=(int4,int4)', 'lower(text)', 'pg_catalog',
        'english', '"C"', 'postgres=r/postgres'] LOOP
        command := format('SELECT %L::%s', literal, type);
        BEGIN
            EXECUTE command INTO given;
            IF given IS NOT NULL THEN
                RETURN;
            END IF;
        EXCEPTION WHEN OTHERS THEN
            NULL;
        END;
    END LOOP;
    command := NULL;
END $$;
SET client_min_messages = error;
CREATE TABLE t.walked AS
    SELECT type.oid::regtype AS type, type.typtype, v.command, r.response, r.code, r.message
      FROM pg_type AS type, t.value(type.oid) AS v, t.reply(COALESCE(v.command, format('SELECT NULL::%s', type.oid::regtype))) AS r;
RESET client_min_messages;
SELECT count(*) > 500 AS many, count(*) FILTER (WHERE command IS NOT NULL) > 250 AS with_values FROM t.walked;
-- Each response equals that of to_jsonb(), and NULL becomes JSON null.
SELECT type, w.response, s.response AS in_a_statement
  FROM t.walked AS w, t.in_a_statement(command) AS s
 WHERE command IS NOT NULL AND code IS NULL AND typtype <> 'p' AND w.response IS DISTINCT FROM s.response;
SELECT type, response FROM t.walked WHERE command IS NULL AND code IS NULL AND response <> 'null';
-- List the types that failed, and the pseudo-types that did not. The type internal is omitted, because its error
-- message depends on the PostgreSQL version.
SELECT type, code, message FROM t.walked WHERE code IS NOT NULL AND type <> 'internal'::regtype ORDER BY type::text COLLATE "C";
SELECT type, response FROM t.walked WHERE code IS NULL AND typtype = 'p' ORDER BY type::text COLLATE "C";

DROP EXTENSION idempotency;
