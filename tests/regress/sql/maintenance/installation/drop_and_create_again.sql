-- After DROP EXTENSION and CREATE EXTENSION in one session, calls use the new tables, even in another schema.
\i tests/regress/helpers/start.psql
INSERT INTO account VALUES (1, 1000);
SELECT debit_once(1, 'k', 100);
SELECT debit_once(1, 'k', 100);
SELECT consume_once('s', '00000000-0000-0000-0000-000000000001', 1, 50);
DROP EXTENSION idempotency;
\set VERBOSITY sqlstate
SELECT debit_once(1, 'k', 100);
\set VERBOSITY terse

-- Keys that were used before the drop are new again.
CREATE EXTENSION idempotency;
SELECT * FROM t.store();
INSERT INTO account VALUES (1, 500);
SELECT debit_once(1, 'k', 100);
SELECT debit_once(1, 'k', 100);
SELECT consume_once('s', '00000000-0000-0000-0000-000000000001', 1, 50);
SELECT consume_once('s', '00000000-0000-0000-0000-000000000001', 1, 50) IS NULL AS again;
SELECT * FROM t.store();
DROP EXTENSION idempotency;

CREATE SCHEMA bank;
CREATE EXTENSION idempotency SCHEMA bank;
INSERT INTO bank.account VALUES (1, 300);
SELECT bank.debit_once(1, 'k', 100);
SELECT bank.debit_once(1, 'k', 100);
SELECT replayed FROM bank.debit_request(1, 'k', 100);
SELECT bank.consume_once('s', '00000000-0000-0000-0000-000000000001', 1, 50);
SELECT * FROM t.store('bank');

-- If dropping and recreating the extension is rolled back, calls use the original tables again.
BEGIN;
DROP EXTENSION idempotency;
CREATE EXTENSION idempotency SCHEMA public;
INSERT INTO public.account VALUES (1, 77);
SELECT public.debit_once(1, 'k', 7);
SELECT public.debit_once(1, 'k', 7);
ROLLBACK;
SELECT bank.debit_once(1, 'k', 100);
SELECT bank.debit_once(1, 'k2', 100);
SELECT * FROM t.store('bank');

-- If CREATE EXTENSION and a call are rolled back, a later installation starts empty and works.
DROP EXTENSION idempotency;
BEGIN;
CREATE EXTENSION idempotency;
INSERT INTO account VALUES (1, 10);
SELECT debit_once(1, 'k', 1);
ROLLBACK;
CREATE EXTENSION idempotency;
INSERT INTO account VALUES (1, 20);
SELECT debit_once(1, 'k', 1);
SELECT debit_once(1, 'k', 1);
SELECT * FROM t.store();
