-- The planner warns about a call that READ COMMITTED can evaluate twice. It warns once per session, so each case
-- reconnects. tests/recipes/suite/test_statements.py shows the lost messages.
\i tests/regress/helpers/start.psql
CREATE TABLE wallet AS SELECT 1 AS id, 0 AS cents;
CREATE FUNCTION is_new(id text) RETURNS bool LANGUAGE sql RETURN accept_message('s', id);

-- These calls are evaluated once, and cause no warning.
SELECT accept_message('s', 'alone'), accept_position('s', 'log', 1);
WITH fresh AS MATERIALIZED (SELECT WHERE accept_message('s', 'materialized'))
UPDATE wallet SET cents = cents + 1 FROM fresh;
WITH due AS MATERIALIZED (SELECT id FROM wallet FOR UPDATE),
     fresh AS MATERIALIZED (SELECT * FROM due WHERE accept_position('s', 'locked earlier', id))
UPDATE wallet SET cents = cents + 1 FROM fresh;
UPDATE wallet SET cents = cents + 1 FROM accept_message('s', 'in FROM') AS is_new WHERE is_new;
UPDATE wallet SET cents = cents + 1 RETURNING NOT accept_message('s', 'in RETURNING') AS is_known;
INSERT INTO wallet SELECT 2, 0 WHERE accept_message('s', 'alone');

-- The statement still runs as written, and only the first one warns.
\set VERBOSITY default
UPDATE wallet SET cents = cents + 10 WHERE accept_message('s', 'first');
\set VERBOSITY terse
UPDATE wallet SET cents = cents + 100 WHERE accept_message('s', 'first');
TABLE wallet;

\c
UPDATE wallet SET cents = cents + accept_position('s', 'log', 1)::int;
\c
DELETE FROM wallet WHERE accept_message('s', 'first');
\c
MERGE INTO wallet USING (VALUES (1)) AS s (id) ON wallet.id = s.id WHEN MATCHED AND accept_message('s', 'first') THEN DELETE;
\c
SELECT id FROM wallet WHERE accept_message('s', 'first') FOR SHARE;
\c
WITH changed AS (UPDATE wallet SET cents = 0 WHERE accept_message('s', 'first') RETURNING id) TABLE changed;
-- A statement in a function, and a wrapper that the planner inlines.
\c
DO $$ BEGIN DELETE FROM wallet WHERE accept_message('s', 'first'); END $$;
\c
DELETE FROM wallet WHERE is_new('first');
-- The call need not run.
\c
DELETE FROM wallet WHERE id = 0 AND accept_message('s', 'never');
SELECT count(*) FROM accepted_message WHERE message_id = 'never';
