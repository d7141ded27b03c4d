-- A statement fails if it evaluates a call again for a message that it has accepted. For the recheck of a row, see
-- tests/recipes/suite/test_statements.py.
\i tests/regress/helpers/start.psql
CREATE TABLE wallet AS SELECT id, 0 AS cents FROM generate_series(1, 2) AS id;
CREATE FUNCTION is_new(id text) RETURNS bool LANGUAGE sql RETURN accept_message('s', id);

-- These statements evaluate each call once.
SELECT accept_message('s', 'alone'), accept_position('s', 'log', 1);
WITH fresh AS MATERIALIZED (SELECT WHERE accept_message('s', 'materialized'))
UPDATE wallet SET cents = cents + 1 FROM fresh;
UPDATE wallet SET cents = cents + 1 FROM accept_message('s', 'in FROM') AS is_new WHERE is_new;
UPDATE wallet SET cents = cents + 1 WHERE id = 1 AND accept_message('s', 'one row');
TABLE wallet ORDER BY id;

-- A later statement of the transaction gets a duplicate, also in a loop and at REPEATABLE READ.
BEGIN ISOLATION LEVEL REPEATABLE READ;
SELECT accept_message('s', 'later'), accept_position('s', 'later', 1);
SELECT accept_message('s', 'later'), accept_position('s', 'later', 1) FROM wallet;
DO $$ BEGIN
    FOR n IN 1..2 LOOP
        RAISE NOTICE '% %', accept_message('s', 'loop'), accept_position('s', 'loop', 1);
    END LOOP;
END $$;
-- A statement can have both new and known messages, even if the arguments come from a subquery or an aggregate.
SELECT id, accept_message('s', id) FROM unnest('{new 1,later,alone}'::text[]) AS id;
SELECT (SELECT accept_message('s', id)) FROM unnest('{new 2,later}'::text[]) AS id;
SELECT accept_position('s', 'later', row_number() OVER () % 2 + 1) FROM wallet;
SELECT accept_position('s', 'later', 5 - 2 * count(*)) FROM unnest('{1,2,2}'::int[]) AS n GROUP BY n ORDER BY n;
VALUES (accept_message('s', 'new 3')), (accept_message('s', 'later'));
SELECT accept_position('s', 'later', 9) UNION ALL SELECT * FROM (VALUES (accept_position('s', 'later', 1)), (NULL)) AS v;
COMMIT;

-- One message for several rows fails, also with a parameter and through a wrapper that the planner inlines.
\set VERBOSITY default
\set SHOW_CONTEXT never
UPDATE wallet SET cents = cents + 10 WHERE accept_message('s', 'lost');
\set VERBOSITY terse
UPDATE wallet SET cents = cents + accept_position('s', 'lost', 1)::int;
DELETE FROM wallet WHERE is_new('lost');
CREATE TABLE parted (id int) PARTITION BY LIST (id);
CREATE TABLE part_1 PARTITION OF parted FOR VALUES IN (1);
CREATE TABLE part_2 PARTITION OF parted DEFAULT;
INSERT INTO parted VALUES (1), (2);
DELETE FROM parted WHERE accept_message('s', 'lost');
SET plan_cache_mode = force_generic_plan;
PREPARE credit (varchar) AS UPDATE wallet SET cents = cents + 10 WHERE accept_message('s', $1 || 't');
EXECUTE credit('los');
RESET plan_cache_mode;
-- The check also works after its error was caught earlier in the transaction.
SELECT a.code FROM generate_series(1, 2) AS n,
       t.attempt(format($$SELECT count(*) FROM wallet WHERE accept_message('s', 'lost %s')$$, n)) AS a;
SELECT count(*) FROM accepted_message WHERE message_id LIKE 'lost%';

-- In the extension, a second row with the same ID or position is a duplicate.
SELECT accept_message('s', id) FROM unnest('{twice,twice}'::text[]) AS id;
SELECT accept_position('s', 'twice', n) FROM unnest('{1,1}'::int[]) AS n;
-- So is a second call, also from a stored function, a branch of UNION ALL or an inlined wrapper.
CREATE FUNCTION accept_two(a text, b text) RETURNS SETOF bool BEGIN ATOMIC
    VALUES (accept_message('s', a)), (accept_message('s', b));
END;
SELECT accept_two('stored', 'stored');
SELECT * FROM (SELECT 'union' AS id UNION ALL SELECT 'union') AS u WHERE accept_message('s', id);
CREATE FUNCTION is_unseen(id text) RETURNS bool LANGUAGE sql AS $$ SELECT accept_message('s', id) $$;
VALUES (is_unseen('inlined')), (is_unseen('inlined'));
