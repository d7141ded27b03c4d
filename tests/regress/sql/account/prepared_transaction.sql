-- A prepared transaction holds its keys until it is committed or rolled back.
\i tests/regress/helpers/start.psql
INSERT INTO account VALUES (1, 1000), (2, 1000);

BEGIN;
SELECT debit_once(1, 'k', 100);
SELECT consume_once('s', '00000000-0000-0000-0000-000000000001', 1, 50);
PREPARE TRANSACTION 'idempotency prepared';
-- Its changes are not visible yet. Calls with its keys wait, and fail with 55P03 at the caller's lock_timeout.
SELECT * FROM t.store();
SET lock_timeout = '100ms';
\set VERBOSITY sqlstate
SELECT debit_once(1, 'k', 100);
SELECT debit_once(1, 'k', 101);
SELECT consume_once('s', '00000000-0000-0000-0000-000000000001', 1, 50);
\set VERBOSITY terse
-- The same key on another account does not wait. After COMMIT PREPARED, the prepared calls replay.
SELECT debit_once(2, 'k', 100);
RESET lock_timeout;
COMMIT PREPARED 'idempotency prepared';
SELECT debit_once(1, 'k', 100);
SELECT replayed FROM debit_request(1, 'k', 100);
SELECT consume_once('s', '00000000-0000-0000-0000-000000000001', 1, 50) IS NULL AS again;
SELECT a.code, a.reason FROM t.attempt($$SELECT debit_once(1, 'k', 101)$$) AS a;
SELECT * FROM t.store();

-- After ROLLBACK PREPARED, nothing is stored, and the keys can be used with other amounts.
BEGIN;
SELECT debit_once(1, 'k2', 100);
SELECT consume_once('s', '00000000-0000-0000-0000-000000000002', 1, 50);
PREPARE TRANSACTION 'idempotency prepared';
ROLLBACK PREPARED 'idempotency prepared';
SELECT * FROM t.store();
SELECT debit_once(1, 'k2', 7);
SELECT consume_once('s', '00000000-0000-0000-0000-000000000002', 1, 8);

-- A prepared transaction can include a replay and a rolled-back savepoint. The key used in that savepoint stays free.
BEGIN;
SELECT debit_once(1, 'k', 100);
SAVEPOINT a;
SELECT debit_once(1, 'k3', 1);
ROLLBACK TO a;
SELECT debit_once(1, 'k4', 1);
PREPARE TRANSACTION 'idempotency prepared';
COMMIT PREPARED 'idempotency prepared';
SELECT replayed FROM debit_request(1, 'k3', 1);
SELECT replayed FROM debit_request(1, 'k4', 1);
-- The session still works normally afterward.
SELECT debit_once(1, 'k5', 1);
SELECT * FROM t.store();
