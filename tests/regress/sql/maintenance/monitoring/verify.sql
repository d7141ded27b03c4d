-- verify_idempotency() reports invalid records, incomplete indexes and changes to the table definitions. Each query
-- that it suggests runs, and returns the reported number of rows.
\i tests/regress/helpers/start.psql
\i tests/regress/helpers/alone.psql
\pset null '-'
CREATE FUNCTION t.verified() RETURNS TABLE (table_name text, problem text, rows bigint, shown text) LANGUAGE plpgsql AS $$
DECLARE found record;
BEGIN
    FOR found IN SELECT * FROM verify_idempotency() LOOP
        table_name := found.table_name; problem := found.problem; rows := found.rows;
        shown := CASE WHEN found.next_statement LIKE 'SELECT%'
                      THEN (SELECT COALESCE(code, result) FROM t.attempt(format('SELECT count(*) FROM (%s) AS s', rtrim(found.next_statement, ';'))))
                      ELSE found.next_statement END;
        RETURN NEXT;
    END LOOP;
END $$;
INSERT INTO account VALUES (1, 1000);
SELECT count(debit_once(1, 'k' || n, 1)), count(consume_once('s', md5(n::text)::uuid, 1, 1)), count(alone.accept_message('s', 'm' || n, to_jsonb(n))) FROM generate_series(1, 100) AS n;
SELECT configure_operation('accept:v1', '{"keep_request": "digest"}');
SELECT accept_message('s', 'digest', '1');
SELECT count(r.state) FROM generate_series(1, 100) AS n, run_sql_once('s', 'sql:v1', n::text, '1', 'SELECT 1') AS r;
SELECT count(r.state) FROM generate_series(1, 100) AS n, abandon_request('s', 'sql:v1', 'burnt ' || n) AS r;
INSERT INTO idempotency_record (scope, operation, request_key, state, attempt, token, lease_until)
VALUES ('s', 'charge:v1', 'live', 'pending', 1, gen_random_uuid(), now()), ('s', 'charge:v1', 'unknown', 'unknown', 1, gen_random_uuid(), now()),
       ('s', 'charge:v1', 'given back', 'pending', 1, NULL, '-infinity'), ('s', 'charge:v1', 'gone', 'gone', NULL, NULL, NULL);
-- With valid records of every kind, nothing is reported.
SELECT * FROM verify_idempotency();

-- Added columns, indexes, triggers and row security are all reported.
ALTER TABLE idempotency_record ADD COLUMN note text, ADD COLUMN tag text;
CREATE INDEX by_balance ON account (balance);
CREATE FUNCTION t.nothing() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END';
CREATE TRIGGER audit AFTER INSERT ON request_result FOR EACH ROW EXECUTE FUNCTION t.nothing();
ALTER TABLE accepted_message ENABLE ROW LEVEL SECURITY;
SELECT * FROM verify_idempotency();
ALTER TABLE idempotency_record DROP COLUMN note, DROP COLUMN tag;
DROP INDEX by_balance;
DROP TRIGGER audit ON request_result;
ALTER TABLE accepted_message DISABLE ROW LEVEL SECURITY;

-- Drop the constraints and insert invalid rows. They are reported until they are deleted.
ALTER TABLE account DROP CONSTRAINT account_balance_check;
ALTER TABLE request_result DROP CONSTRAINT request_result_account_id_fkey;
ALTER TABLE processed_message DROP CONSTRAINT processed_message_account_id_fkey;
ALTER TABLE idempotency_record DROP CONSTRAINT idempotency_record_state_check;
ALTER TABLE request_result ALTER request DROP NOT NULL;
ALTER TABLE processed_message ALTER processed_at DROP NOT NULL;
ALTER TABLE accepted_message ALTER accepted_at DROP NOT NULL;
ALTER TABLE idempotency_record ALTER created_at DROP NOT NULL;
ALTER TABLE account ALTER balance DROP NOT NULL;
INSERT INTO account VALUES (2, -1), (3, NULL);
INSERT INTO request_result VALUES (1, 'debit:v1', 'pending', '{}', 'null'), (1, 'other:v1', 'k', '{}', '{}'), (9, 'debit:v1', 'k', '{}', '{}'), (1, 'debit:v1', 'null', NULL, '{}');
INSERT INTO processed_message VALUES ('s', gen_random_uuid(), 9, 1, NULL, now()), ('s', gen_random_uuid(), 1, -1, NULL, now()), ('s', gen_random_uuid(), 1, 1, NULL, NULL);
INSERT INTO accepted_message VALUES ('s', 'number', NULL, '1', now()), ('s', 'never', NULL, NULL, NULL);
INSERT INTO idempotency_record (scope, operation, request_key, state, attempt, token, lease_until, created_at, completed_at, http_status)
VALUES ('s', 'bad:v1', '1', 'pending', NULL, NULL, NULL, now(), NULL, NULL),
       ('s', 'bad:v1', '2', 'pending', 1, NULL, now(), now(), NULL, NULL),
       ('s', 'bad:v1', '3', 'pending', 1, gen_random_uuid(), NULL, now(), NULL, NULL),
       ('s', 'bad:v1', '4', 'unknown', NULL, NULL, NULL, now(), NULL, NULL),
       ('s', 'bad:v1', '5', 'completed', NULL, NULL, now(), now(), now(), 200),
       ('s', 'bad:v1', '6', 'completed', NULL, NULL, NULL, now(), NULL, 200),
       ('s', 'bad:v1', '7', 'lost', NULL, NULL, NULL, now(), now(), NULL),
       ('s', 'bad:v1', '8', 'refused', NULL, NULL, NULL, NULL, now(), 42);
SELECT * FROM t.verified() WHERE rows IS NOT NULL;
DELETE FROM account WHERE balance IS NULL OR balance < 0;
DELETE FROM request_result WHERE request IS NULL OR request = '{}';
DELETE FROM processed_message WHERE account_id = 9 OR amount < 0 OR processed_at IS NULL;
DELETE FROM accepted_message WHERE accepted_at IS NULL OR comparison = '1';
DELETE FROM idempotency_record WHERE operation = 'bad:v1';
SELECT * FROM t.verified() WHERE rows IS NOT NULL;

-- Rows that are missing from an index, as after corruption, are reported, because a retry would not find them.
UPDATE pg_index SET indisready = false WHERE indexrelid IN ('request_result_pkey'::regclass, 'idempotency_record_unfinished_idx'::regclass);
INSERT INTO request_result VALUES (1, 'debit:v1', 'k1', '{"amount": 1}', '{"balance": 1}'), (1, 'debit:v1', 'missed', '{"amount": 1}', '{"balance": 1}');
INSERT INTO idempotency_record (scope, operation, request_key, state, attempt, token, lease_until) VALUES ('s', 'charge:v1', 'missed', 'unknown', 1, gen_random_uuid(), now());
UPDATE pg_index SET indisready = true WHERE indexrelid IN ('request_result_pkey'::regclass, 'idempotency_record_unfinished_idx'::regclass);
SELECT * FROM t.verified() WHERE rows IS NOT NULL;

-- The function works in a schema whose name needs quoting, for an owner that is not a superuser.
DELETE FROM request_result;
CREATE ROLE idempotency_test_owner;
CREATE SCHEMA "the bank" AUTHORIZATION idempotency_test_owner;
DROP EXTENSION idempotency;
SELECT current_database() AS here \gset
GRANT CREATE ON DATABASE :"here" TO idempotency_test_owner;
SET ROLE idempotency_test_owner;
CREATE EXTENSION idempotency SCHEMA "the bank";
SELECT count(*) FROM "the bank".verify_idempotency();
-- Changes to the position and history tables are reported too.
ALTER TABLE "the bank".accepted_position ADD COLUMN extra integer;
ALTER TABLE "the bank".idempotency_attempt_history ADD CONSTRAINT extra CHECK (attempt > 0);
CREATE INDEX extra ON "the bank".idempotency_attempt_history (happened_at);
ALTER TABLE "the bank".idempotency_attempt_history DISABLE TRIGGER idempotency_attempt_history_changed;
SELECT table_name, problem FROM "the bank".verify_idempotency();
ALTER TABLE "the bank".idempotency_attempt_history ENABLE TRIGGER idempotency_attempt_history_changed;
ALTER TABLE "the bank".accepted_position DROP COLUMN extra;
ALTER TABLE "the bank".idempotency_attempt_history DROP CONSTRAINT extra;
DROP INDEX "the bank".extra;
-- A table that was removed from the extension and added again is no longer dumped. The suggested statement fixes that.
RESET ROLE;
ALTER EXTENSION idempotency DROP TABLE "the bank".accepted_message;
ALTER EXTENSION idempotency ADD TABLE "the bank".accepted_message;
SELECT * FROM "the bank".verify_idempotency() \gset
SELECT :'table_name', :'problem';
:next_statement
SELECT count(*) FROM "the bank".verify_idempotency();
-- The check also works if this has happened to all dumped tables.
SELECT format('ALTER EXTENSION idempotency DROP TABLE %1$s; ALTER EXTENSION idempotency ADD TABLE %1$s;', t) FROM (SELECT unnest(extconfig)::regclass AS t FROM pg_extension WHERE extname = 'idempotency') AS c \gexec
SELECT count(*) FROM "the bank".verify_idempotency();
SELECT next_statement FROM "the bank".verify_idempotency() \gexec
SELECT count(*) FROM "the bank".verify_idempotency();
SET ROLE idempotency_test_owner;
INSERT INTO "the bank".idempotency_record (scope, operation, request_key) VALUES ('s', 'bad:v1', '1');
SELECT * FROM "the bank".verify_idempotency();
