-- The server accepts time zones whose offsets it cannot read back: it rejects +20, and reads +159 as 01:59.
\i tests/regress/helpers/start.psql
SELECT FROM configure_operation('mail:v1', '{"retention": "6 days", "reconcile": false}');
SELECT state FROM begin_attempt('s', 'mail:v1', 'running', '1', '1 hour');

-- The purge keeps a running attempt.
SET TIME ZONE 159;
SELECT purge_idempotency_batch(10);
SET TIME ZONE 20;
SELECT purge_idempotency_batch(10);
SELECT state FROM find_attempt('s', 'mail:v1', 'running');

-- current_request() finds the latest of two reservations, and then an effect that began after both.
BEGIN;
SELECT state FROM reserve_request('s', 'order:v1', 'first', '1');
SET TIME ZONE -20;
SELECT state FROM reserve_request('s', 'order:v1', 'second', '1');
SELECT request_key FROM current_request();
SELECT response FROM run_sql_once('s', 'order:v1', 'third', '1', 'SELECT request_key FROM current_request()');
ROLLBACK;
