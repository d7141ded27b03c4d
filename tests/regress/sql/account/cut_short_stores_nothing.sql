-- A call that is interrupted by a statement timeout or a disk-full error stores nothing and leaves its key free.
\i tests/regress/helpers/start.psql
INSERT INTO account VALUES (1, 1000);
CREATE FUNCTION dawdle() RETURNS trigger LANGUAGE plpgsql AS
    'BEGIN PERFORM pg_sleep(30); RETURN NEW; END';
CREATE TRIGGER dawdle BEFORE UPDATE ON account FOR EACH ROW EXECUTE FUNCTION dawdle();

SET statement_timeout = '100ms';
SELECT debit_once(1, 'k', 100);
\echo :LAST_ERROR_SQLSTATE
SELECT consume_once('s', '00000000-0000-0000-0000-000000000001', 1, 50);
\echo :LAST_ERROR_SQLSTATE
-- After a rollback to a savepoint, the transaction continues, and nothing has been stored.
BEGIN;
SAVEPOINT a;
SELECT debit_once(1, 'k', 100);
\echo :LAST_ERROR_SQLSTATE
ROLLBACK TO a;
RESET statement_timeout;
SELECT * FROM t.store();
COMMIT;
SELECT * FROM t.store();
DROP TRIGGER dawdle ON account;

CREATE FUNCTION full_disk() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    RAISE disk_full USING MESSAGE = 'could not extend file', HINT = 'Check free disk space.';
END $$;
CREATE TRIGGER full_disk AFTER UPDATE ON account FOR EACH ROW EXECUTE FUNCTION full_disk();
SELECT a.code, a.message, a.hint FROM t.attempt($$SELECT debit_once(1, 'k', 100)$$) AS a;
SELECT a.code, a.message, a.hint
  FROM t.attempt($$SELECT consume_once('s', '00000000-0000-0000-0000-000000000001', 1, 50)$$) AS a;
DROP TRIGGER full_disk ON account;
SELECT * FROM t.store();

SELECT debit_once(1, 'k', 100);
SELECT consume_once('s', '00000000-0000-0000-0000-000000000001', 1, 50);
SELECT * FROM t.store();
