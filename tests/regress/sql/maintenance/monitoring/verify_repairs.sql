-- verify_idempotency() reports each missing object with a statement that recreates it, which the table owner can run.
\i tests/regress/helpers/bare.psql
\pset null '-'
CREATE ROLE idempotency_test_owner;
CREATE ROLE idempotency_test_app;
CREATE ROLE idempotency_test_support;
SELECT current_database() AS here \gset
GRANT USAGE ON SCHEMA t TO PUBLIC;
GRANT CREATE ON DATABASE :"here" TO idempotency_test_owner;
SET ROLE idempotency_test_owner;
CREATE SCHEMA bank;
CREATE EXTENSION idempotency SCHEMA bank;
GRANT USAGE ON SCHEMA bank TO PUBLIC;
INSERT INTO bank.account VALUES (1, 1000);
SELECT bank.grant_idempotency('idempotency_test_app', 'use', scopes => '{1}'), bank.grant_idempotency('idempotency_test_support', 'support', scopes => '{1}');
SELECT * FROM bank.verify_idempotency();

-- Drop keys, indexes, CHECK constraints and foreign keys. The suggested statements restore them all.
SELECT format('ALTER TABLE %s DROP CONSTRAINT %I CASCADE', c.conrelid::regclass, c.conname)
  FROM pg_constraint AS c JOIN pg_class AS r ON r.oid = c.conrelid
 WHERE c.connamespace = 'bank'::regnamespace AND (c.contype = 'p' OR c.contype = 'c' AND r.relname IN ('account', 'idempotency_record')) ORDER BY c.contype, c.conname \gexec
DROP INDEX bank.idempotency_record_unfinished_idx;
SELECT table_name, problem, next_statement FROM bank.verify_idempotency();
SELECT next_statement FROM bank.verify_idempotency() WHERE next_statement IS NOT NULL ORDER BY next_statement LIKE '%FOREIGN KEY%' \gexec
SELECT * FROM bank.verify_idempotency();

-- A foreign key that references a table named account in another schema is reported as changed.
CREATE SCHEMA elsewhere;
CREATE TABLE elsewhere.account (account_id bigint PRIMARY KEY);
ALTER TABLE bank.request_result DROP CONSTRAINT request_result_account_id_fkey,
    ADD CONSTRAINT request_result_account_id_fkey FOREIGN KEY (account_id) REFERENCES elsewhere.account;
SELECT table_name, problem FROM bank.verify_idempotency();
ALTER TABLE bank.request_result DROP CONSTRAINT request_result_account_id_fkey,
    ADD CONSTRAINT request_result_account_id_fkey FOREIGN KEY (account_id) REFERENCES bank.account;

-- Grants whose privileges are missing, as after pg_restore --no-owner --no-privileges, are reported, and the suggested
-- statement restores them.
SELECT bank.idempotency_execute(array_agg(format('REVOKE %s FROM idempotency_test_app, idempotency_test_support', o.privilege))) FROM bank.idempotency_object() AS o WHERE o.is_called;
REVOKE USAGE ON SCHEMA bank FROM PUBLIC;
SET ROLE idempotency_test_app;
SELECT bank.debit_once(1, 'k', 1);
SET ROLE idempotency_test_owner;
SELECT * FROM bank.verify_idempotency();
SELECT next_statement FROM bank.verify_idempotency() \gexec
SELECT * FROM bank.verify_idempotency();
SET ROLE idempotency_test_app;
SELECT bank.debit_once(1, 'k', 1);

-- The 'support' grant shows requests and responses, but allows neither debits nor purges.
SET ROLE idempotency_test_support;
SELECT scope, request_key, state, request, response, token FROM bank.idempotency_keys;
SELECT code, message FROM t.attempt($$SELECT bank.debit_once(1, 'k', 1)$$);
SELECT code, message FROM t.attempt($$SELECT bank.purge_idempotency_batch(1)$$);
RESET ROLE;
DROP EXTENSION idempotency;
DROP OWNED BY idempotency_test_owner, idempotency_test_app, idempotency_test_support CASCADE;
DROP ROLE idempotency_test_owner, idempotency_test_app, idempotency_test_support;
