-- Triggers, constraints and other objects that a DBA adds to the extension's tables apply to every function, whichever
-- access path is configured.
--
-- The sections share two accounts and keep their records, so each printed balance depends on all earlier calls.
-- By default, a successful t.calls() lowers the balance of account 1 by 5: it debits 10, and then credits 5.
\i tests/regress/helpers/start.psql
\i tests/regress/helpers/without_views.psql
\pset null '(null)'
INSERT INTO account VALUES (1, 1000), (2, 100);
-- Runs a statement twice. An outcome is its result, or the error's SQLSTATE and constraint name.
-- "retry" is 'same' if the outcomes are equal, and otherwise the second outcome.
CREATE FUNCTION t.call_and_retry(statement text, OUT first text, OUT retry text) LANGUAGE plpgsql AS $$
BEGIN
    SELECT concat_ws(' ', result, code, reason) INTO first FROM t.attempt(statement);
    SELECT concat_ws(' ', result, code, reason) INTO retry FROM t.attempt(statement);
    retry := CASE retry WHEN first THEN 'same' WHEN '' THEN NULL ELSE retry END;
END $$;
-- Calls and retries debit_once, consume_once and run_sql_once with the key. Each retry must have the same outcome,
-- except that consume_once returns NULL for a message that it has already processed.
CREATE FUNCTION t.calls(key text, amount bigint DEFAULT 10,
    OUT debit text, OUT consume text, OUT run text, OUT debit_retry text, OUT consume_retry text, OUT run_retry text)
LANGUAGE plpgsql AS $$
BEGIN
    SELECT * INTO debit, debit_retry FROM t.call_and_retry(format('SELECT debit_once(1, %L, %s)', key, amount));
    SELECT * INTO consume, consume_retry FROM t.call_and_retry(format('SELECT consume_once(%L, %L, 1, 5)', key, md5(key)::uuid));
    SELECT * INTO run, run_retry FROM t.call_and_retry(format(
        $q$SELECT state FROM run_sql_once('s', 'test:v1', %L, jsonb_build_object('n', %s), 'SELECT 7')$q$, key, amount));
END $$;
-- Returns the debit that would leave account 1 with the balance of account 2.
CREATE FUNCTION t.balance_gap() RETURNS bigint LANGUAGE sql AS $$
    SELECT a.balance - b.balance FROM account AS a, account AS b WHERE a.account_id = 1 AND b.account_id = 2
$$;
SELECT * FROM t.calls('plain');

-- A row trigger fires exactly once for each row written, on account and on the record tables.
CREATE TABLE fired (what text, old text, new text);
CREATE FUNCTION t.fire() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO fired VALUES (concat_ws(' ', TG_TABLE_NAME, TG_WHEN, TG_OP, TG_NAME),
        coalesce(to_jsonb(OLD) ->> 'balance', to_jsonb(OLD) ->> 'state'), coalesce(to_jsonb(NEW) ->> 'balance', to_jsonb(NEW) ->> 'state'));
    RETURN NEW;
END $$;
CREATE TRIGGER after_row AFTER INSERT OR UPDATE OR DELETE ON account FOR EACH ROW EXECUTE FUNCTION t.fire();
SELECT * FROM t.calls('trigger of account');
SELECT what, old, new, count(*) FROM fired GROUP BY what, old, new ORDER BY what, old DESC;
TRUNCATE fired;
CREATE TRIGGER before_row BEFORE INSERT OR DELETE ON request_result FOR EACH ROW EXECUTE FUNCTION t.fire();
CREATE TRIGGER before_row BEFORE INSERT OR DELETE ON processed_message FOR EACH ROW EXECUTE FUNCTION t.fire();
CREATE TRIGGER after_row AFTER UPDATE OR DELETE ON idempotency_record FOR EACH ROW EXECUTE FUNCTION t.fire();
CREATE CONSTRAINT TRIGGER deferred AFTER UPDATE ON account DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION t.fire();
SELECT * FROM t.calls('trigger of each');
SELECT what, old, new, count(*) FROM fired GROUP BY what, old, new ORDER BY what, old DESC;
DROP TRIGGER after_row ON account;
DROP TRIGGER deferred ON account;
DROP TRIGGER before_row ON request_result;
DROP TRIGGER before_row ON processed_message;
DROP TRIGGER after_row ON idempotency_record;
TRUNCATE fired;
-- A statement trigger fires, and its transition tables show the change.
CREATE FUNCTION t.fire_by_statement() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO fired SELECT TG_TABLE_NAME, before.balance, after.balance FROM before JOIN after USING (account_id);
    RETURN NULL;
END $$;
CREATE TRIGGER by_statement AFTER UPDATE ON account REFERENCING OLD TABLE AS before NEW TABLE AS after
    FOR EACH STATEMENT EXECUTE FUNCTION t.fire_by_statement();
SELECT * FROM t.calls('statement trigger');
TABLE fired;
DROP TRIGGER by_statement ON account;

-- A violated CHECK constraint raises PostgreSQL's usual error, and the call stores nothing.
ALTER TABLE account ADD CONSTRAINT enough CHECK (balance > 900 OR account_id = 2);
SELECT * FROM t.calls('check of account', 100);
ALTER TABLE account DROP CONSTRAINT enough;
-- A stricter constraint is enforced even if it has the name of the original one.
BEGIN;
ALTER TABLE account DROP CONSTRAINT account_balance_check, ADD CONSTRAINT account_balance_check CHECK (balance > 900 OR account_id = 2);
SELECT * FROM t.calls('stricter check', 100);
ROLLBACK;
ALTER TABLE request_result ADD CONSTRAINT small CHECK ((request ->> 'amount')::bigint < 100) NOT VALID;
ALTER TABLE processed_message ADD CONSTRAINT subscribers CHECK (subscriber <> 'check of each') NOT VALID;
ALTER TABLE idempotency_record ADD CONSTRAINT small CHECK ((request ->> 'n')::bigint < 100) NOT VALID;
SELECT * FROM t.calls('check of each', 100);
SELECT * FROM t.calls('check of all', 99);
ALTER TABLE request_result DROP CONSTRAINT small;
ALTER TABLE processed_message DROP CONSTRAINT subscribers;
ALTER TABLE idempotency_record DROP CONSTRAINT small;
-- A constraint on the response is enforced, although the response is stored after the key.
ALTER TABLE idempotency_record ADD CONSTRAINT reply CHECK (response IS DISTINCT FROM '7') NOT VALID;
SELECT * FROM t.calls('check of the reply');
ALTER TABLE idempotency_record DROP CONSTRAINT reply;

-- Generated columns are computed: stored ones, and virtual ones if the server supports them.
ALTER TABLE account ADD COLUMN doubled bigint GENERATED ALWAYS AS (balance * 2) STORED;
ALTER TABLE request_result ADD COLUMN balance bigint GENERATED ALWAYS AS ((response ->> 'balance')::bigint) STORED;
ALTER TABLE processed_message ADD COLUMN doubled bigint GENERATED ALWAYS AS (amount * 2) STORED;
ALTER TABLE idempotency_record ADD COLUMN reply text GENERATED ALWAYS AS (response #>> '{}') STORED;
SELECT * FROM t.calls('stored');
SELECT doubled = 2 * balance AS right_one FROM account WHERE account_id = 1;
SELECT balance FROM request_result WHERE request_key = 'stored';
SELECT doubled FROM processed_message WHERE subscriber = 'stored';
SELECT reply FROM idempotency_record WHERE request_key = 'stored';
-- A call fails if a generated column cannot be computed, or violates a unique constraint.
ALTER TABLE account ADD COLUMN inverse bigint GENERATED ALWAYS AS (1000 / (balance - 500)) STORED,
    ADD CONSTRAINT one_doubled UNIQUE (doubled);
SELECT balance - 500 AS debit_to_500 FROM account WHERE account_id = 1 \gset
SELECT * FROM t.calls('division by zero', :debit_to_500);
SELECT * FROM t.calls('equal balances', t.balance_gap());
ALTER TABLE account DROP COLUMN doubled, DROP COLUMN inverse;
ALTER TABLE request_result DROP COLUMN balance;
ALTER TABLE processed_message DROP COLUMN doubled;
ALTER TABLE idempotency_record DROP COLUMN reply;
DO $$
DECLARE
    a record;
BEGIN
    IF current_setting('server_version_num')::int >= 180000 THEN
        EXECUTE $v$ ALTER TABLE account ADD COLUMN doubled bigint GENERATED ALWAYS AS (balance * 2) VIRTUAL,
            ADD CONSTRAINT odd CHECK (doubled <> 2 * 617) $v$;
        EXECUTE $v$ ALTER TABLE request_result ADD COLUMN reply text GENERATED ALWAYS AS (response ->> 'balance') VIRTUAL $v$;
        SELECT * INTO a FROM t.calls('virtual');
        ASSERT a.debit ~ 'balance' AND a.debit_retry = 'same' AND a.consume_retry IS NULL AND a.run_retry = 'same', a::text;
        ASSERT (SELECT doubled = 2 * balance FROM account WHERE account_id = 1), 'account';
        ASSERT (SELECT reply = response ->> 'balance' FROM request_result WHERE request_key = 'virtual'), 'request_result';
        SELECT * INTO a FROM t.attempt(format('SELECT debit_once(1, ''odd'', %s)', (SELECT balance - 617 FROM account WHERE account_id = 1)));
        ASSERT a.code = '23514' AND a.reason = 'odd', a::text;
        ALTER TABLE account DROP COLUMN doubled;
        ALTER TABLE request_result DROP COLUMN reply;
    ELSE
        -- No virtual columns before PostgreSQL 18. Make the same calls, so that later balances and totals match.
        PERFORM t.calls('virtual');
    END IF;
END $$;

-- If a column's type is changed to a domain, the domain's constraint is enforced.
-- This domain allows only odd balances, so a debit of 9 and the credit of 5 both violate it.
CREATE DOMAIN amount AS bigint CHECK (VALUE % 2 = 1);
SELECT balance FROM account WHERE account_id = 1 \gset
UPDATE account SET balance = 701 WHERE account_id = 1;
UPDATE account SET balance = 101 WHERE account_id = 2;
ALTER TABLE account ALTER COLUMN balance TYPE amount;
SELECT * FROM t.calls('domain', 9);
-- The failed debit left its key free, so a debit of 10 succeeds. run_sql_once does not touch account and has
-- already completed this key with 9, so its request mismatch is expected.
SELECT * FROM t.calls('domain', 10);
ALTER TABLE account ALTER COLUMN balance TYPE bigint;
UPDATE account SET balance = :balance WHERE account_id = 1;
CREATE DOMAIN key AS text COLLATE "C" CHECK (VALUE <> 'forbidden');
ALTER TABLE request_result ALTER COLUMN request_key TYPE key;
ALTER TABLE idempotency_record ALTER COLUMN request_key TYPE key;
SELECT * FROM t.calls('forbidden');
SELECT * FROM t.calls('allowed');
ALTER TABLE request_result ALTER COLUMN request_key TYPE text COLLATE "C";
ALTER TABLE idempotency_record ALTER COLUMN request_key TYPE text COLLATE "C";

-- A rule on account fires for each debit and credit.
CREATE RULE also AS ON UPDATE TO account DO ALSO INSERT INTO fired VALUES ('rule', OLD.balance, NEW.balance);
TRUNCATE fired;
SELECT * FROM t.calls('rule');
SELECT what, old::bigint - new::bigint AS taken FROM fired ORDER BY taken;
DROP RULE also ON account;

-- Calls still work if account has an inheritance child.
CREATE TABLE special_account (PRIMARY KEY (account_id)) INHERITS (account);
INSERT INTO special_account VALUES (3, 100);
SELECT * FROM t.calls('child');
-- An account in the child table can be debited only without the foreign key, which does not see child tables.
SELECT result, code, reason FROM t.attempt($$SELECT debit_once(3, 'k', 10)$$);
TABLE special_account;
ALTER TABLE request_result DROP CONSTRAINT request_result_account_id_fkey;
SELECT result, code, reason FROM t.attempt($$SELECT debit_once(3, 'k', 10)$$);
SELECT result, code, reason FROM t.attempt($$SELECT debit_once(3, 'k', 10)$$);
TABLE special_account;
DELETE FROM request_result WHERE account_id = 3;
ALTER TABLE request_result ADD CONSTRAINT request_result_account_id_fkey FOREIGN KEY (account_id) REFERENCES account;
DROP TABLE special_account;
SELECT * FROM t.calls('no child');

-- A violation of an added unique index or exclusion constraint is raised unchanged, and the key stays free.
CREATE UNIQUE INDEX one_balance ON account (balance);
SELECT * FROM t.calls('unique on account', t.balance_gap());
DROP INDEX one_balance;
CREATE UNIQUE INDEX one_key ON request_result (lower(request_key));
CREATE UNIQUE INDEX one_subscriber ON processed_message (lower(subscriber));
CREATE UNIQUE INDEX one_key_of_any ON idempotency_record (lower(request_key));
SELECT * FROM t.calls('Unique');
SELECT * FROM t.calls('UNIQUE');
DROP INDEX one_key, one_subscriber, one_key_of_any;
SELECT * FROM t.calls('UNIQUE');
ALTER TABLE account ADD CONSTRAINT apart EXCLUDE USING btree (balance WITH =);
SELECT * FROM t.calls('excluded', t.balance_gap());
ALTER TABLE account DROP CONSTRAINT apart;

-- Row security on a record table does not restrict callers, but the policies on account do.
CREATE ROLE idempotency_test_app;
GRANT USAGE ON SCHEMA t TO idempotency_test_app;
GRANT SELECT, UPDATE ON account TO idempotency_test_app;
SELECT grant_idempotency('idempotency_test_app', 'use', scopes => '{*}');
ALTER TABLE account ENABLE ROW LEVEL SECURITY;
CREATE POLICY seen ON account TO idempotency_test_app USING (account_id = 1);
CREATE POLICY kept ON account AS RESTRICTIVE FOR UPDATE TO idempotency_test_app USING (true) WITH CHECK (balance > 500);
ALTER TABLE request_result ENABLE ROW LEVEL SECURITY;
SET ROLE idempotency_test_app;
SELECT * FROM t.calls('policy');
SELECT result, code, reason FROM t.attempt($$SELECT debit_once(2, 'k', 1)$$);
SELECT result, code FROM t.attempt($$SELECT debit_once(1, 'policy 2', 400)$$);
RESET ROLE;
DROP POLICY seen ON account;
DROP POLICY kept ON account;
ALTER TABLE account DISABLE ROW LEVEL SECURITY;
ALTER TABLE request_result DISABLE ROW LEVEL SECURITY;
SET ROLE idempotency_test_app;
SELECT result, code, reason FROM t.attempt($$SELECT debit_once(2, 'k', 1)$$);
RESET ROLE;

-- Calls work after columns are added and dropped, and after the extension's own columns are recreated
-- in other positions.
ALTER TABLE account ADD COLUMN a text DEFAULT 'a', ADD COLUMN b int;
ALTER TABLE account ADD COLUMN balance_2 bigint;
UPDATE account SET balance_2 = balance;
ALTER TABLE account DROP COLUMN balance;
ALTER TABLE account RENAME COLUMN balance_2 TO balance;
ALTER TABLE account ALTER COLUMN balance SET NOT NULL, ADD CONSTRAINT account_balance_check CHECK (balance >= 0);
SELECT * FROM t.calls('moved column');
ALTER TABLE account DROP COLUMN a, DROP COLUMN b;
SELECT * FROM t.calls('dropped columns');
TABLE account ORDER BY account_id;
ALTER TABLE request_result ADD COLUMN response_2 jsonb, DROP COLUMN created_at;
UPDATE request_result SET response_2 = response;
ALTER TABLE request_result DROP COLUMN response;
ALTER TABLE request_result RENAME COLUMN response_2 TO response;
ALTER TABLE request_result ALTER COLUMN response SET NOT NULL,
    ADD COLUMN created_at timestamptz NOT NULL DEFAULT clock_timestamp();
SELECT * FROM t.calls('moved columns of the records');
SELECT result FROM t.attempt($$SELECT debit_once(1, 'plain', 10)$$);
ALTER TABLE request_result ADD COLUMN a int NOT NULL DEFAULT 7, ADD COLUMN b text DEFAULT 'b' || clock_timestamp();
ALTER TABLE processed_message ADD COLUMN a int NOT NULL DEFAULT 7;
ALTER TABLE idempotency_record ADD COLUMN a int NOT NULL DEFAULT 7;
SELECT * FROM t.calls('defaults');
SELECT a, b ~ '^b.*20[0-9][0-9]' AS b FROM request_result WHERE request_key = 'defaults';
ALTER TABLE request_result DROP COLUMN a, DROP COLUMN b;
ALTER TABLE processed_message DROP COLUMN a;
ALTER TABLE idempotency_record DROP COLUMN a;
SELECT * FROM t.calls('after defaults');
-- Calls respect the fillfactor of the tables.
ALTER TABLE account SET (fillfactor = 10);
ALTER TABLE request_result SET (fillfactor = 10);
ALTER TABLE idempotency_record SET (fillfactor = 10);
ALTER INDEX request_result_pkey SET (fillfactor = 50);
VACUUM FULL account, request_result, idempotency_record;
-- Store 100 keys, and then retry them.
SELECT count(DISTINCT debit_once(1, 'full ' || n, 1)) FROM generate_series(1, 100) AS n;
SELECT count(DISTINCT debit_once(1, 'full ' || n, 1)) FROM generate_series(1, 100) AS n;
-- The same for run_sql_once.
SELECT count(state) FROM generate_series(1, 100) AS n, run_sql_once('s', 'test:v1', 'full ' || n, '{}', 'SELECT 7');
SELECT count(*) FILTER (WHERE replayed) FROM generate_series(1, 100) AS n, run_sql_once('s', 'test:v1', 'full ' || n, '{}', 'SELECT 7');
-- A full page would hold far more than 20 records, and a page that is 10% full holds far fewer.
SELECT max(records) <= 20 AS sparse
  FROM (SELECT (ctid::text::point)[0] AS page, count(*) AS records FROM request_result GROUP BY page) AS pages;

-- Failed calls and retries have stored nothing. The totals are these 100 debits, and the 22 debits and 26 credits
-- that remain from the earlier sections.
SELECT * FROM t.store();
REVOKE ALL ON account FROM idempotency_test_app;
DROP EXTENSION idempotency;
DROP OWNED BY idempotency_test_app;
DROP ROLE idempotency_test_app;
