-- Purging and erasure after the schema was renamed and a table of records was replaced.
\i tests/regress/helpers/bare.psql
SET client_min_messages = warning;
CREATE ROLE idempotency_test_owner;
CREATE SCHEMA "the bank" AUTHORIZATION idempotency_test_owner;
GRANT CREATE ON DATABASE :"DBNAME" TO idempotency_test_owner;
SET ROLE idempotency_test_owner;
CREATE EXTENSION idempotency SCHEMA "the bank";
SELECT "the bank".configure_operation('accept:v1', '{"retention": "30 days"}');
INSERT INTO "the bank".accepted_message (subscriber, message_id, accepted_at)
SELECT 's', n, now() - interval '31 days' FROM generate_series(1, 3) AS n;
CALL "the bank".purge_idempotency(max_rows => 1);
RESET ROLE;
ALTER SCHEMA "the bank" RENAME TO bank;
SET search_path = bank;
SELECT purge_idempotency_batch(1);
CALL purge_idempotency();
SELECT count(*) FROM accepted_message;

-- A table that was replaced by a partitioned table is purged by partition. One that was replaced by a
-- view is reported, and not purged.
SET ROLE idempotency_test_owner;
SELECT configure_operation('test:v1', '{"retention": "30 days"}');
RESET ROLE;
ALTER EXTENSION idempotency DROP TABLE idempotency_record;
ALTER TABLE idempotency_record RENAME TO whole;
CREATE TABLE idempotency_record (LIKE whole INCLUDING DEFAULTS, PRIMARY KEY (scope, operation, request_key)) PARTITION BY HASH (scope);
CREATE TABLE record_0 PARTITION OF idempotency_record FOR VALUES WITH (MODULUS 2, REMAINDER 0);
CREATE TABLE record_1 PARTITION OF idempotency_record FOR VALUES WITH (MODULUS 2, REMAINDER 1);
ALTER TABLE idempotency_record OWNER TO idempotency_test_owner;
ALTER TABLE record_0 OWNER TO idempotency_test_owner;
ALTER TABLE record_1 OWNER TO idempotency_test_owner;
ALTER EXTENSION idempotency ADD TABLE idempotency_record;
INSERT INTO idempotency_record (scope, operation, request_key, state, request, response, completed_at)
SELECT n, 'test:v1', 'k', 'completed', '1', '1', now() - n * interval '1 day' FROM generate_series(21, 40) AS n;
SELECT purge_idempotency_batch(3), purge_idempotency_batch(100);
SELECT min(scope), max(scope), count(DISTINCT tableoid) AS partitions FROM idempotency_record;
SELECT forget_scope('21');
SELECT table_name FROM idempotency_purge_progress ORDER BY 1;
ALTER EXTENSION idempotency DROP TABLE idempotency_record;
ALTER TABLE idempotency_record RENAME TO parts;
CREATE VIEW idempotency_record AS TABLE parts;
ALTER VIEW idempotency_record OWNER TO idempotency_test_owner;
SELECT purge_idempotency_batch(100);
DROP VIEW idempotency_record;
DROP TABLE parts;
ALTER TABLE whole RENAME TO idempotency_record;
ALTER EXTENSION idempotency ADD TABLE idempotency_record;
SELECT purge_idempotency_batch(100);

DROP EXTENSION idempotency;
DROP OWNED BY idempotency_test_owner;
DROP ROLE idempotency_test_owner;
