-- Errors as a client receives them, without a test helper: message, DETAIL, HINT and SQLSTATE.
\i tests/regress/helpers/start.psql
INSERT INTO account VALUES (1, 1000);
\set VERBOSITY default

SELECT debit_once(1, 'checkout-42', 100);

SELECT debit_once(1, 'checkout-42', 101);
\echo :LAST_ERROR_SQLSTATE
SELECT debit_once(1, 'checkout-42', 100);

-- These three primary messages are part of the interface. Their DETAIL and HINT may change.
\set VERBOSITY terse
SELECT debit_once(1, '', 100);
\echo :LAST_ERROR_SQLSTATE
SELECT debit_once(1, 'checkout-43', 100000);
\echo :LAST_ERROR_SQLSTATE
SELECT debit_once(1, 'checkout-42', 101);
\echo :LAST_ERROR_SQLSTATE
SELECT state FROM debit_request(1, 'checkout-42', 101);
\echo :LAST_ERROR_SQLSTATE

SELECT consume_once('billing', '00000000-0000-0000-0000-000000000001', 1, 50, '{"a": 1}');
SELECT consume_once('billing', '00000000-0000-0000-0000-000000000001', 1, 51, '{"a": 1}');
\echo :LAST_ERROR_SQLSTATE
SELECT consume_once('billing', '00000000-0000-0000-0000-000000000001', 1, 50, '{"a": 1}');

-- An unknown account raises PostgreSQL's standard foreign key error. For the other errors, only the SQLSTATE is
-- checked, because their text may change.
SELECT debit_once(99, 'k', 100);
\echo :LAST_ERROR_SQLSTATE
SELECT consume_once('billing', '00000000-0000-0000-0000-000000000002', 99, 50);
\echo :LAST_ERROR_SQLSTATE
\set VERBOSITY sqlstate
SELECT debit_once(NULL, 'k', 100);
SELECT debit_once(1, repeat('x', 256), 100);
SELECT consume_once(NULL, '00000000-0000-0000-0000-000000000002', 1, 50);
SELECT consume_once('billing', '00000000-0000-0000-0000-000000000002', 1, 9223372036854775807);

-- A mismatch aborts the transaction like any other error, which rolls back the earlier debit.
BEGIN;
SELECT debit_once(1, 'checkout-44', 100);
SELECT debit_once(1, 'checkout-42', 101);
SELECT debit_once(1, 'checkout-44', 100);
COMMIT;
SELECT * FROM t.store();
