-- The extension accesses its tables as their owner. On both access paths, a call fails if plain SQL would fail for the
-- owner. The owner's schema and table privileges are checked at each call, including those from other roles.
\i tests/regress/helpers/bare.psql
\i tests/regress/helpers/rejections.psql
CREATE ROLE idempotency_test_owner;
CREATE ROLE idempotency_test_group;
SELECT current_database() AS here \gset
GRANT CREATE ON DATABASE :"here" TO idempotency_test_owner;
SET ROLE idempotency_test_owner;
CREATE SCHEMA bank;
CREATE EXTENSION idempotency SCHEMA bank;
INSERT INTO bank.account VALUES (1, 1000);
RESET ROLE;
-- Calls each entry point as a superuser, and returns 'done' or the cause of the error for each.
CREATE FUNCTION t.doors(tag text,
    OUT debit text, OUT debit_again text, OUT debit_found text, OUT message text, OUT message_again text,
    OUT request text, OUT request_again text, OUT request_found text, OUT abandoned text, OUT accepted text)
LANGUAGE plpgsql AS $$
DECLARE
    answers text[];
    statement text;
BEGIN
    FOREACH statement IN ARRAY ARRAY[
        'SELECT bank.debit_once(1, %1$L, 1)',
        'SELECT bank.debit_once(1, ''first'', 1)',
        'SELECT state FROM bank.find_request(''1'', ''debit:v1'', ''first'')',
        'SELECT bank.consume_once(''s'', md5(%1$L)::uuid, 1, 1)',
        'SELECT bank.consume_once(''s'', md5(''first'')::uuid, 1, 1)',
        'SELECT state FROM bank.run_sql_once(''s'', ''test:v1'', %1$L, ''1'', ''SELECT 7'')',
        'SELECT state FROM bank.run_sql_once(''s'', ''test:v1'', ''first'', ''1'', ''SELECT 7'')',
        'SELECT state FROM bank.find_request(''s'', ''test:v1'', ''first'')',
        'SELECT state FROM bank.abandon_request(''s'', ''test:v1'', ''burnt '' || %1$L)',
        'SELECT bank.accept_message(''s'', %1$L)'] LOOP
        answers := answers || (SELECT coalesce(t.cause(a.code, a.reason, a.message), 'done') FROM t.attempt(format(statement, tag)) AS a);
    END LOOP;
    debit := answers[1]; debit_again := answers[2]; debit_found := answers[3];
    message := answers[4]; message_again := answers[5];
    request := answers[6]; request_again := answers[7]; request_found := answers[8];
    abandoned := answers[9]; accepted := answers[10];
END $$;
-- For comparison, the results of plain SQL run as the owner.
CREATE FUNCTION t.plain(OUT of_account text, OUT of_request_result text, OUT of_processed_message text, OUT of_idempotency_record text)
LANGUAGE plpgsql AS $$
BEGIN
    SET LOCAL ROLE idempotency_test_owner;
    of_account := t.may('UPDATE bank.account SET balance = balance WHERE account_id = 1 RETURNING balance');
    of_request_result := t.may('SELECT response FROM bank.request_result');
    of_processed_message := t.may('SELECT account_id FROM bank.processed_message');
    of_idempotency_record := t.may('SELECT response FROM bank.idempotency_record');
    RESET ROLE;
END $$;
CREATE FUNCTION t.may(statement text) RETURNS text LANGUAGE plpgsql AS $$
BEGIN
    EXECUTE statement;
    RETURN 'done';
EXCEPTION WHEN OTHERS THEN
    RETURN t.cause(SQLSTATE, NULL, SQLERRM);
END $$;
GRANT USAGE ON SCHEMA t TO PUBLIC;
\pset format unaligned
\pset footer off
SELECT * FROM t.doors('first');

-- If the owner has no USAGE on its own schema, every call fails until the privilege is granted again.
REVOKE USAGE ON SCHEMA bank FROM idempotency_test_owner;
SELECT * FROM t.plain();
SELECT * FROM t.doors('no usage');
GRANT USAGE ON SCHEMA bank TO idempotency_test_owner;
SELECT * FROM t.doors('usage again');
-- The calls also fail in a new session, which has cached nothing.
REVOKE USAGE ON SCHEMA bank FROM idempotency_test_owner;
\c -
SELECT * FROM t.doors('no usage, new session');
-- USAGE inherited from another role is enough, until the membership is revoked.
GRANT USAGE ON SCHEMA bank TO idempotency_test_group;
GRANT idempotency_test_group TO idempotency_test_owner;
SELECT * FROM t.doors('usage of a group');
REVOKE idempotency_test_group FROM idempotency_test_owner;
SELECT * FROM t.plain();
SELECT * FROM t.doors('no usage of a group');
-- An owner that is a superuser needs no USAGE, until it loses that attribute.
ALTER ROLE idempotency_test_owner SUPERUSER;
SELECT * FROM t.doors('usage of a superuser');
ALTER ROLE idempotency_test_owner NOSUPERUSER;
SELECT * FROM t.plain();
SELECT * FROM t.doors('no usage of a superuser');
-- USAGE granted to PUBLIC is enough, until it is revoked.
GRANT USAGE ON SCHEMA bank TO PUBLIC;
SELECT * FROM t.doors('usage of everybody');
REVOKE USAGE ON SCHEMA bank FROM PUBLIC;
SELECT * FROM t.doors('no usage of everybody');
GRANT USAGE ON SCHEMA bank TO idempotency_test_owner;

-- Without INSERT on the tables, first calls fail. Retries and lookups only read, so they succeed.
REVOKE INSERT ON bank.request_result, bank.processed_message, bank.idempotency_record, bank.accepted_message FROM idempotency_test_owner;
SELECT * FROM t.plain();
SELECT * FROM t.doors('no insert');
-- Inherited table privileges are enough, until they are revoked. Without SELECT, every call fails.
GRANT INSERT ON bank.request_result, bank.processed_message, bank.idempotency_record, bank.accepted_message TO idempotency_test_group;
GRANT idempotency_test_group TO idempotency_test_owner;
SELECT * FROM t.doors('insert of a group');
REVOKE idempotency_test_group FROM idempotency_test_owner;
SELECT * FROM t.doors('no insert of a group');
GRANT pg_write_all_data TO idempotency_test_owner;
SELECT * FROM t.doors('insert of all data');
REVOKE pg_write_all_data FROM idempotency_test_owner;
SELECT * FROM t.doors('no insert of all data');
ALTER ROLE idempotency_test_owner SUPERUSER;
SELECT * FROM t.doors('insert of a superuser');
ALTER ROLE idempotency_test_owner NOSUPERUSER;
SELECT * FROM t.doors('no insert of a superuser');
GRANT INSERT ON bank.request_result, bank.processed_message, bank.idempotency_record, bank.accepted_message TO idempotency_test_owner;

REVOKE SELECT ON bank.request_result, bank.processed_message, bank.idempotency_record, bank.accepted_message FROM idempotency_test_owner;
SELECT * FROM t.plain();
SELECT * FROM t.doors('no select');
-- Column privileges are enough if they cover every column that a call reads.
GRANT SELECT (account_id, operation, request_key, request, response, created_at) ON bank.request_result TO idempotency_test_owner;
GRANT SELECT ON bank.processed_message, bank.idempotency_record, bank.accepted_message TO idempotency_test_owner;
SELECT * FROM t.doors('select of columns');
REVOKE SELECT (response) ON bank.request_result FROM idempotency_test_owner;
SELECT * FROM t.doors('no select of the reply');
GRANT SELECT ON bank.request_result TO idempotency_test_owner;

-- Changing a balance requires SELECT and UPDATE on account. A replay requires neither.
REVOKE UPDATE ON bank.account FROM idempotency_test_owner;
SELECT * FROM t.plain();
SELECT * FROM t.doors('no update');
GRANT UPDATE (balance) ON bank.account TO idempotency_test_owner;
SELECT * FROM t.doors('update of the balance');
REVOKE UPDATE (balance) ON bank.account FROM idempotency_test_owner;
GRANT UPDATE ON bank.account TO idempotency_test_group;
GRANT idempotency_test_group TO idempotency_test_owner;
SELECT * FROM t.doors('update of a group');
REVOKE idempotency_test_group FROM idempotency_test_owner;
SELECT * FROM t.doors('no update of a group');
GRANT UPDATE ON bank.account TO idempotency_test_owner;
REVOKE SELECT ON bank.account FROM idempotency_test_owner;
SELECT * FROM t.doors('no select of the account');
GRANT SELECT ON bank.account TO idempotency_test_owner;

-- If account has a different owner than the other tables, each table is checked against its own owner's privileges.
CREATE ROLE idempotency_test_other;
ALTER TABLE bank.account OWNER TO idempotency_test_other;
GRANT SELECT ON bank.account TO idempotency_test_owner;
SELECT * FROM t.doors('an account of another''s');
GRANT USAGE ON SCHEMA bank TO idempotency_test_other;
SELECT * FROM t.doors('an account of another''s, usage');
REVOKE USAGE ON SCHEMA bank FROM idempotency_test_other;
SELECT * FROM t.doors('an account of another''s, no usage');
GRANT USAGE ON SCHEMA bank TO idempotency_test_other;
SELECT * FROM t.doors('at last');

-- The rejected calls left no records, and did not change the balance.
SELECT balance = 1000 - (SELECT count(*) FROM bank.request_result) + (SELECT count(*) FROM bank.processed_message) AS conserved
  FROM bank.account;
SELECT array_agg(request_key ORDER BY request_key) FROM bank.request_result;
SELECT array_agg(request_key ORDER BY request_key) FROM bank.idempotency_record WHERE state = 'completed';
SELECT count(*) FROM bank.processed_message;
