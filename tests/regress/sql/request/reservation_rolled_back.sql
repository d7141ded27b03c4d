-- The hint of complete_request explains that a rollback drops a reservation.
\i tests/regress/helpers/start.psql
\set VERBOSITY default
\set SHOW_CONTEXT never
BEGIN;
SAVEPOINT before;
SELECT state FROM reserve_request('s', 'test:v1', 'k', '1');
ROLLBACK TO before;
SELECT state FROM complete_request('s', 'test:v1', 'k', '2');
ROLLBACK TO before;
SELECT state FROM complete_request('2');
ROLLBACK;
