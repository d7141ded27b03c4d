-- A restore cannot load a table to which a column was added, so each session warns once, at its first call.
\i tests/regress/helpers/start.psql
\set VERBOSITY default
INSERT INTO account VALUES (1, 1000);
SELECT debit_once(1, 'a', 1);
ALTER TABLE account ADD COLUMN name text;
SELECT debit_once(1, 'b', 1);
SELECT debit_once(1, 'c', 1);
ALTER TABLE account ADD COLUMN email text;
SELECT debit_once(1, 'd', 1);

-- A new session warns again, also at a call that uses another table, and at another isolation level.
\connect
BEGIN ISOLATION LEVEL REPEATABLE READ;
SELECT accept_message('s', 'm');
COMMIT;

-- A dropped column does no harm. The tables of keys have the same problem.
ALTER TABLE account DROP COLUMN name, DROP COLUMN email;
\connect
SELECT debit_once(1, 'e', 1);
ALTER TABLE request_result ADD COLUMN tenant text;
SELECT debit_once(1, 'f', 1);
