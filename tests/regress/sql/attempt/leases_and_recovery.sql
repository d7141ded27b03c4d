-- Leases are measured by the database's clock. A worker that takes over an attempt continues from its
-- last recovery point.
\i tests/regress/helpers/start.psql
\i tests/regress/helpers/attempts.psql
\pset null ''

-- The session's time zone does not affect a lease, and a lease starts at the call, not at the start of the transaction.
SET timezone = 'Pacific/Kiritimati';
SELECT state FROM begin_attempt('s', 'sync:v1', 'zone', '{}', '10 minutes', :a);
SET timezone = 'Pacific/Midway';
SELECT state, retry_after BETWEEN interval '9 minutes' AND interval '10 minutes' AS left FROM begin_attempt('s', 'sync:v1', 'zone', '{}');
SELECT count(*) FROM claim_stale_attempts(10);
SELECT state FROM renew_attempt('s', 'sync:v1', 'zone', :a, :now);
SET timezone = 'Pacific/Kiritimati';
SELECT state, attempt FROM begin_attempt('s', 'sync:v1', 'zone', '{}');
RESET timezone;
BEGIN;
SELECT pg_sleep(0.02);
SELECT state, lease_until > now() + interval '120 ms' AS from_now_on FROM begin_attempt('s', 'sync:v1', 'old transaction', '{}', '100 ms');
COMMIT;
-- A lease that ends a year from now, as if the clock had been set back, exceeds the maximum. The attempt becomes
-- unknown instead of blocking others, and its worker can still complete it.
SELECT state FROM begin_attempt('s', 'sync:v1', 'set back', '{}', token => :a);
UPDATE idempotency_record SET lease_until = lease_until + interval '1 year' WHERE request_key = 'set back';
SELECT state, retry_after FROM begin_attempt('s', 'sync:v1', 'set back', '{}');
SELECT state FROM complete_attempt('s', 'sync:v1', 'set back', :a, '1');
-- If a call specifies no lease, the contract's lease applies.
SELECT configure_operation('sync:v1', '{"lease": "2 hours"}');
SELECT lease_until - clock_timestamp() BETWEEN interval '119 minutes' AND interval '2 hours' AS two_hours FROM begin_attempt('s', 'sync:v1', 'contract', '{}', token => :a);
SELECT lease_until - clock_timestamp() BETWEEN interval '119 minutes' AND interval '2 hours' AS two_hours FROM renew_attempt('s', 'sync:v1', 'contract', :a);
SELECT lease_until - clock_timestamp() < interval '1 minute' AS shorter FROM renew_attempt('s', 'sync:v1', 'contract', :a, '30 seconds');
-- The contract's repeatable setting is read when an expired attempt is retried, not when the attempt begins.
SELECT state FROM begin_attempt('s', 'charge:v1', 'later', '{}', :now);
SELECT configure_operation('charge:v1', '{"repeatable": true}');
SELECT state, attempt FROM begin_attempt('s', 'charge:v1', 'later', '{}');
SELECT configure_operation('charge:v1', '{"repeatable": null}');

-- A checkpoint commits or rolls back together with the application's rows in the same transaction.
CREATE TABLE shipment (id text);
SELECT state, recovery_point FROM begin_attempt('s', 'sync:v1', 'phases', '{"order": 7}', token => :a);
BEGIN;
INSERT INTO shipment VALUES ('rolled back');
SELECT state, recovery_point, recovery_data FROM checkpoint_attempt('s', 'sync:v1', 'phases', :a, 'charged', '{"charge": "ch_0"}');
ROLLBACK;
SELECT recovery_point, (SELECT count(*) FROM shipment) AS shipments FROM find_attempt('s', 'sync:v1', 'phases');
BEGIN;
INSERT INTO shipment VALUES ('kept');
SELECT state FROM checkpoint_attempt('s', 'sync:v1', 'phases', :a, 'charged', '{"charge": "ch_1"}', :now);
COMMIT;
-- After the lease expires, a new worker gets the recovery point, and the old token is stale. A checkpoint can repeat
-- a point with new data, and the last point survives a release.
SELECT state, attempt, recovery_point, recovery_data, request FROM begin_attempt('s', 'sync:v1', 'phases', '{"order": 7}', token => :b);
SELECT t.short($$SELECT * FROM checkpoint_attempt('s', 'sync:v1', 'phases', 'aaaaaaaa-0000-4000-8000-000000000000', 'shipped')$$);
SELECT recovery_point, recovery_data FROM checkpoint_attempt('s', 'sync:v1', 'phases', :b, 'charged', '{"charge": "ch_1", "parcels": 1}');
SELECT recovery_point, recovery_data FROM checkpoint_attempt('s', 'sync:v1', 'phases', :b, 'shipped');
SELECT state, recovery_point FROM release_attempt('s', 'sync:v1', 'phases', :b);
SELECT state, attempt, recovery_point FROM begin_attempt('s', 'sync:v1', 'phases', '{"order": 7}', token => :c);
-- The worker of an attempt that has become unknown can still record a checkpoint.
SELECT state FROM begin_attempt('s', 'charge:v1', 'slow', '{}', :now, :a);
SELECT state FROM begin_attempt('s', 'charge:v1', 'slow', '{}');
SELECT state, recovery_point FROM checkpoint_attempt('s', 'charge:v1', 'slow', :a, 'charged', '{"charge": "ch_2"}');
SELECT state, recovery_point, recovery_data FROM find_attempt('s', 'charge:v1', 'slow');
-- A checkpoint and the completion can share a transaction. Completion clears the recovery data and the lease.
BEGIN;
INSERT INTO shipment VALUES ('last');
SELECT state FROM checkpoint_attempt('s', 'sync:v1', 'phases', :c, 'told', '{"mail": "ada@example.com"}');
SELECT state, recovery_point, recovery_data FROM complete_attempt('s', 'sync:v1', 'phases', :c, '{"done": true}');
COMMIT;
SELECT recovery_point, recovery_data, lease_until FROM idempotency_record WHERE request_key = 'phases';

-- Changes to an attempt are flushed at commit even with synchronous_commit = off, because the next call to the provider
-- depends on them. Only lease renewals are exempt.
SET synchronous_commit = off;
BEGIN; SELECT state FROM begin_attempt('s', 'sync:v1', 'flushed', '{}', token => :a); SELECT pg_current_wal_insert_lsn() AS written \gset
COMMIT; SELECT pg_current_wal_flush_lsn() >= :'written' AS flushed;
BEGIN; SELECT state FROM checkpoint_attempt('s', 'sync:v1', 'flushed', :a, 'half', NULL, :now); SELECT pg_current_wal_insert_lsn() AS written \gset
COMMIT; SELECT pg_current_wal_flush_lsn() >= :'written' AS flushed;
BEGIN; SELECT state FROM begin_attempt('s', 'sync:v1', 'flushed', '{}', token => :b); SELECT pg_current_wal_insert_lsn() AS written \gset
COMMIT; SELECT pg_current_wal_flush_lsn() >= :'written' AS flushed;
BEGIN; SELECT state FROM mark_attempt_unknown('s', 'sync:v1', 'flushed', :b); SELECT pg_current_wal_insert_lsn() AS written \gset
COMMIT; SELECT pg_current_wal_flush_lsn() >= :'written' AS flushed;
BEGIN; SELECT state FROM reconcile_attempt('s', 'sync:v1', 'flushed', 'retry', 'x'); SELECT pg_current_wal_insert_lsn() AS written \gset
COMMIT; SELECT pg_current_wal_flush_lsn() >= :'written' AS flushed;
BEGIN; SELECT state FROM begin_attempt('s', 'sync:v1', 'flushed', '{}', token => :c); SELECT pg_current_wal_insert_lsn() AS written \gset
COMMIT; SELECT pg_current_wal_flush_lsn() >= :'written' AS flushed;
BEGIN; SELECT state FROM complete_attempt('s', 'sync:v1', 'flushed', :c, '1'); SELECT pg_current_wal_insert_lsn() AS written \gset
COMMIT; SELECT pg_current_wal_flush_lsn() >= :'written' AS flushed;
RESET synchronous_commit;

DROP EXTENSION idempotency CASCADE;
