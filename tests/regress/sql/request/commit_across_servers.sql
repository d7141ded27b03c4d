-- If an unfinished reservation fails a commit, writes through postgres_fdw are not committed on the remote server
-- either, whichever module the session used first. The remote server is another connection to this one.
\i tests/regress/helpers/start.psql
\getenv host PGHOST
\getenv port PGPORT
CREATE EXTENSION postgres_fdw;
\if :ERROR
    \echo SKIPPED: this server has no postgres_fdw
    \quit
\endif
CREATE SERVER bank FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host :'host', port :'port', dbname :'DBNAME');
CREATE USER MAPPING FOR CURRENT_USER SERVER bank OPTIONS (user :'USER');
CREATE TABLE transfer (place text, n int);
CREATE FOREIGN TABLE transfer_there (place text, n int) SERVER bank OPTIONS (table_name 'transfer');
CREATE FUNCTION pay_there(place text) RETURNS void LANGUAGE sql AS 'INSERT INTO transfer_there VALUES (place)';
CREATE VIEW outcome AS
    SELECT (SELECT count(*) FROM transfer) AS transfers, (SELECT count(*) FROM idempotency_record) AS records;

-- Most cases use a new session, because the order of the commit callbacks matters: postgres_fdw registers its callback
-- at first use, and this library at load time, which is here the start of the session. The SQL edition has no library.
SELECT CASE WHEN probin IS NULL THEN 'DEFAULT' ELSE 'idempotency' END AS library FROM pg_proc WHERE proname = 'debit_once' \gset
ALTER DATABASE :"DBNAME" SET session_preload_libraries = :library;
\c -
\set VERBOSITY terse
-- The remote write follows the reservation.
BEGIN;
SELECT state FROM reserve_request('s', 'pay:v1', 'k', '{}');
INSERT INTO transfer_there VALUES ('after');
COMMIT;
TABLE outcome;
\c -
\set VERBOSITY terse
-- The remote write precedes the reservation.
BEGIN;
INSERT INTO transfer_there VALUES ('before');
SELECT state FROM reserve_request('s', 'pay:v1', 'k', '{}');
COMMIT;
TABLE outcome;
-- A second transaction in the same session.
BEGIN;
SELECT state FROM reserve_request('s', 'pay:v1', 'k', '{}');
INSERT INTO transfer_there VALUES ('again');
COMMIT;
TABLE outcome;
\c -
\set VERBOSITY terse
-- The reservation and the remote write are in one autocommit statement.
SELECT state FROM reserve_request('s', 'pay:v1', 'k', '{}'), pay_there('one statement');
TABLE outcome;
\c -
\set VERBOSITY terse
WITH paid AS (INSERT INTO transfer_there VALUES ('one statement')) SELECT state FROM reserve_request('s', 'pay:v1', 'k', '{}');
TABLE outcome;
\c -
\set VERBOSITY terse
-- They are two statements of one query string.
SELECT state FROM reserve_request('s', 'pay:v1', 'k', '{}')\; INSERT INTO transfer_there VALUES ('one message');
TABLE outcome;
\c -
\set VERBOSITY terse
-- The remote write is a COPY or a TRUNCATE.
SELECT state FROM reserve_request('s', 'pay:v1', 'k', '{}')\; COPY transfer_there (place) FROM PROGRAM 'echo copied';
TABLE outcome;
INSERT INTO transfer VALUES ('stays');
\c -
\set VERBOSITY terse
SELECT state FROM reserve_request('s', 'pay:v1', 'k', '{}')\; TRUNCATE transfer_there;
TABLE outcome;
TRUNCATE transfer;
-- A procedure that commits makes the remote write, before or after the reservation.
CREATE PROCEDURE pay(place text, before boolean, finish boolean) LANGUAGE plpgsql AS $$
DECLARE
    state text;
BEGIN
    IF before THEN
        INSERT INTO transfer_there VALUES (place);
    END IF;
    state := (reserve_request('s', 'pay:v1', place, '{}')).state;
    IF NOT before THEN
        INSERT INTO transfer_there VALUES (place);
    END IF;
    IF finish THEN
        state := (complete_request('{}')).state;
    END IF;
    COMMIT;
END $$;
\c -
\set VERBOSITY terse
CALL pay('procedure, before', true, false);
TABLE outcome;
\c -
\set VERBOSITY terse
CALL pay('procedure, after', false, false);
TABLE outcome;
\c -
\set VERBOSITY terse
-- A deferred trigger makes the remote write during the commit.
CREATE TABLE invoice (n int);
CREATE FUNCTION pay_late() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO transfer_there VALUES ('deferred');
    RETURN NULL;
END $$;
CREATE CONSTRAINT TRIGGER pay_late AFTER INSERT ON invoice DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION pay_late();
BEGIN;
SELECT state FROM reserve_request('s', 'pay:v1', 'k', '{}');
INSERT INTO invoice VALUES (1);
COMMIT;
TABLE outcome;
\c -
\set VERBOSITY terse
-- Rolling back to a savepoint reopens a completed reservation, so the commit fails.
BEGIN;
SELECT state FROM reserve_request('s', 'pay:v1', 'k', '{}');
SAVEPOINT a;
SELECT state FROM complete_request('{}');
ROLLBACK TO a;
INSERT INTO transfer_there VALUES ('savepoint');
COMMIT;
TABLE outcome;

-- If the reservation is completed, both the local and the remote changes commit.
\c -
\set VERBOSITY terse
BEGIN;
SELECT state FROM reserve_request('s', 'pay:v1', 'k', '{}');
INSERT INTO transfer_there VALUES ('finished');
SELECT state FROM complete_request('{}');
COMMIT;
CALL pay('procedure, finished', false, true);
TABLE outcome;
