-- Test frameworks run each test in one transaction that is rolled back. idempotency.transactional_tests lets an attempt
-- be finished there, and such a transaction cannot commit.
\i tests/regress/helpers/start.psql
\i tests/regress/helpers/attempts.psql
SHOW idempotency.transactional_tests;
BEGIN;
SELECT state FROM begin_attempt('s', 'charge:v1', 'k', '{}', token => :a);
SELECT code, reason, message, detail, hint FROM t.attempt($$SELECT state FROM complete_attempt('s', 'charge:v1', 'k', 'aaaaaaaa-0000-4000-8000-000000000000', '1')$$);
ROLLBACK;

SET idempotency.transactional_tests = on;
BEGIN;
SELECT state FROM begin_attempt('s', 'charge:v1', 'k', '{}', token => :a);
SELECT state FROM complete_attempt('s', 'charge:v1', 'k', :a, '{"charge": 1}');
SELECT state, replayed, response FROM complete_attempt('s', 'charge:v1', 'k', :a, '{"charge": 1}');
SELECT state, replayed, response FROM begin_attempt('s', 'charge:v1', 'k', '{}');
SELECT state FROM begin_attempt('s', 'charge:v1', 'no', '{}', token => :a);
SELECT state FROM refuse_attempt('s', 'charge:v1', 'no', :a, '"declined"');
SELECT state FROM begin_attempt('s', 'charge:v1', 'unknown', '{}', token => :a);
SELECT state FROM mark_attempt_unknown('s', 'charge:v1', 'unknown', :a);
SELECT state, response FROM reconcile_attempt('s', 'charge:v1', 'unknown', 'completed', 'found', '{"charge": 2}');
ROLLBACK;
SELECT count(*) FROM idempotency_record;

-- Such a transaction cannot commit or be prepared, even if the setting has been turned off in the meantime.
BEGIN;
SELECT state FROM begin_attempt('s', 'charge:v1', 'k', '{}', token => :a);
SELECT state FROM complete_attempt('s', 'charge:v1', 'k', :a, '{"charge": 1}');
SET LOCAL idempotency.transactional_tests = off;
\set VERBOSITY default
COMMIT;
\set VERBOSITY terse
BEGIN;
SELECT state FROM begin_attempt('s', 'charge:v1', 'k', '{}', token => :a);
SELECT state FROM complete_attempt('s', 'charge:v1', 'k', :a, '{"charge": 1}');
PREPARE TRANSACTION 'idempotency test';
SELECT state FROM begin_attempt('s', 'charge:v1', 'k', '{}', token => :a)\; SELECT state FROM mark_attempt_unknown('s', 'charge:v1', 'k', :a);
SELECT count(*) FROM idempotency_record;

-- The transaction can commit if the completion was rolled back to a savepoint, but not if that savepoint was released.
BEGIN;
SAVEPOINT test;
SELECT state FROM begin_attempt('s', 'charge:v1', 'k', '{}', token => :a);
SAVEPOINT inner_block;
SELECT state FROM complete_attempt('s', 'charge:v1', 'k', :a, '{"charge": 1}');
RELEASE inner_block;
ROLLBACK TO test;
SELECT state FROM begin_attempt('s', 'charge:v1', 'stays', '{}', token => :b);
COMMIT;
SELECT state FROM complete_attempt('s', 'charge:v1', 'stays', :b, '{"charge": 1}');
BEGIN;
SAVEPOINT test;
SELECT state FROM begin_attempt('s', 'charge:v1', 'k', '{}', token => :a);
SELECT state FROM complete_attempt('s', 'charge:v1', 'k', :a, '{"charge": 1}');
RELEASE test;
COMMIT;
-- The restriction ends with the transaction, so the session's next transaction can commit.
BEGIN;
SELECT state FROM begin_attempt('s', 'charge:v1', 'k', '{}', token => :a);
COMMIT;
SELECT request_key, state FROM idempotency_record ORDER BY request_key;

-- The setting also works if it is set for the database, and so before the library is loaded.
ALTER DATABASE :"DBNAME" SET idempotency.transactional_tests = on;
\c -
\set VERBOSITY terse
BEGIN;
SELECT state FROM begin_attempt('s', 'charge:v1', 'set', '{}', token => :a);
SELECT state FROM complete_attempt('s', 'charge:v1', 'set', :a, '{"charge": 1}');
COMMIT;
