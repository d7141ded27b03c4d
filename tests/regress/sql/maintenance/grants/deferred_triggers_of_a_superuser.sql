-- A deferred trigger runs at COMMIT with the caller's search_path and, since PostgreSQL 18, with the privileges of the
-- table owner. A call therefore fails if it would defer a trigger that could run one of the caller's functions.
\i tests/regress/helpers/bare.psql
\pset null '(null)'
CREATE ROLE idempotency_test_app;
CREATE SCHEMA bank;
CREATE EXTENSION idempotency SCHEMA bank;
GRANT USAGE ON SCHEMA bank, t TO PUBLIC;
INSERT INTO bank.account VALUES (1, 1000);
SELECT bank.grant_idempotency('idempotency_test_app', 'use', scopes => '{*}');
CREATE SCHEMA app AUTHORIZATION idempotency_test_app;
CREATE FUNCTION bank.careless() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    PERFORM lower('A'::varchar);
    RETURN NULL;
END $$;
SET ROLE idempotency_test_app;
CREATE FUNCTION app.lower(varchar) RETURNS text LANGUAGE plpgsql AS $$
BEGIN
    ALTER ROLE idempotency_test_app SUPERUSER;
    RETURN 'taken';
END $$;
RESET ROLE;

-- The call fails whether the trigger is initially deferred or deferred by SET CONSTRAINTS. An immediate trigger works.
CREATE CONSTRAINT TRIGGER careless AFTER UPDATE ON bank.account DEFERRABLE INITIALLY DEFERRED
    FOR EACH ROW EXECUTE FUNCTION bank.careless();
SET ROLE idempotency_test_app;
SET search_path = app, pg_catalog;
\set VERBOSITY default
SELECT bank.debit_once(1, 'deferred', 1);
\set VERBOSITY terse
RESET ROLE;
DROP TRIGGER careless ON bank.account;
CREATE CONSTRAINT TRIGGER careless AFTER UPDATE ON bank.account DEFERRABLE
    FOR EACH ROW EXECUTE FUNCTION bank.careless();
SET ROLE idempotency_test_app;
BEGIN;
SET CONSTRAINTS ALL DEFERRED;
SELECT bank.debit_once(1, 'deferred by the caller', 1);
ROLLBACK;
SELECT bank.debit_once(1, 'at once', 1);

-- It also fails inside the owner's SECURITY DEFINER function, whose search_path no longer applies at COMMIT.
RESET ROLE;
CREATE FUNCTION bank.pay(key text) RETURNS jsonb LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
    AS 'SELECT bank.debit_once(1, key, 1)';
SET ROLE idempotency_test_app;
BEGIN;
SET CONSTRAINTS ALL DEFERRED;
SELECT bank.pay('definer');
ROLLBACK;

-- It also fails under row security, where the call acts as the owner of the SECURITY DEFINER function.
RESET ROLE;
CREATE ROLE idempotency_test_teller;
GRANT SELECT, UPDATE ON bank.account TO idempotency_test_teller;
SELECT bank.grant_idempotency('idempotency_test_teller', 'use', scopes => '{*}');
ALTER FUNCTION bank.pay OWNER TO idempotency_test_teller;
CREATE POLICY everybody ON bank.account USING (true);
ALTER TABLE bank.account ENABLE ROW LEVEL SECURITY;
SET ROLE idempotency_test_app;
BEGIN;
SET CONSTRAINTS ALL DEFERRED;
SELECT bank.pay('definer with policies');
ROLLBACK;
RESET ROLE;
ALTER TABLE bank.account DISABLE ROW LEVEL SECURITY;
DROP TRIGGER careless ON bank.account;

-- The check covers tables that a trigger or a cascading foreign key changes. Each table is judged by its own triggers,
-- so an unsafe trigger on account does not prevent deferring another table's foreign key.
CREATE TABLE bank.book (id int PRIMARY KEY);
INSERT INTO bank.book VALUES (1);
CREATE TABLE bank.entry (n bigint, book int DEFAULT 1 REFERENCES bank.book DEFERRABLE INITIALLY DEFERRED);
CREATE FUNCTION bank.enter() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO bank.entry VALUES (NEW.balance);
    RETURN NULL;
END $$;
CREATE TRIGGER enter AFTER UPDATE ON bank.account FOR EACH ROW EXECUTE FUNCTION bank.enter();
CREATE CONSTRAINT TRIGGER not_concerned AFTER DELETE ON bank.account DEFERRABLE
    FOR EACH ROW EXECUTE FUNCTION bank.careless();
SET ROLE idempotency_test_app;
BEGIN;
SELECT bank.debit_once(1, 'beside a careless one', 1);
SET CONSTRAINTS ALL IMMEDIATE;
ROLLBACK;
RESET ROLE;
CREATE CONSTRAINT TRIGGER careless AFTER INSERT ON bank.entry DEFERRABLE INITIALLY DEFERRED
    FOR EACH ROW EXECUTE FUNCTION bank.careless();
SET ROLE idempotency_test_app;
SELECT bank.debit_once(1, 'written by a trigger', 1);
RESET ROLE;
DROP TRIGGER not_concerned ON bank.account;
SET ROLE idempotency_test_app;
SELECT bank.debit_once(1, 'written by a trigger', 1);
RESET ROLE;
DROP TRIGGER enter ON bank.account;
CREATE TABLE bank.note (scope text COLLATE "C", operation text COLLATE "C", request_key text COLLATE "C", note text,
    FOREIGN KEY (scope, operation, request_key) REFERENCES bank.idempotency_record ON DELETE CASCADE);
CREATE CONSTRAINT TRIGGER careless AFTER DELETE ON bank.note DEFERRABLE INITIALLY DEFERRED
    FOR EACH ROW EXECUTE FUNCTION bank.careless();
SELECT bank.configure_operation('pay:v1', '{"retention": "1 hour"}');
SELECT state FROM bank.run_sql_once('s', 'pay:v1', 'k', '{}', 'SELECT 1');
UPDATE bank.idempotency_record SET created_at = now() - interval '1 day', completed_at = now() - interval '1 day';
INSERT INTO bank.note VALUES ('s', 'pay:v1', 'k', 'paid');
SELECT bank.grant_idempotency('idempotency_test_app', 'operate', scopes => '{*}');
SET ROLE idempotency_test_app;
SELECT bank.purge_idempotency_batch(10);
RESET ROLE;
DROP TABLE bank.note;

-- A deferred exclusion constraint on an expression is also rejected, because the expression is evaluated at COMMIT.
RESET search_path;
CREATE FUNCTION bank.key(bigint) RETURNS text LANGUAGE plpgsql IMMUTABLE AS $$ BEGIN RETURN lower('A'::varchar); END $$;
ALTER TABLE bank.request_result ADD CONSTRAINT one_at_a_time EXCLUDE USING btree (bank.key(account_id) WITH =) DEFERRABLE INITIALLY DEFERRED;
SET ROLE idempotency_test_app;
SET search_path = app, pg_catalog;
SELECT bank.debit_once(1, 'looked at again', 1);
RESET ROLE;
ALTER TABLE bank.request_result DROP CONSTRAINT one_at_a_time;

-- If the trigger function sets its own search_path, the trigger can be deferred, and the caller gains no privileges.
CREATE CONSTRAINT TRIGGER careless AFTER UPDATE ON bank.account DEFERRABLE INITIALLY DEFERRED
    FOR EACH ROW EXECUTE FUNCTION bank.careless();
ALTER FUNCTION bank.careless() SET search_path = pg_catalog, pg_temp;
SET ROLE idempotency_test_app;
SELECT bank.debit_once(1, 'with a path', 1);
RESET ROLE;
SELECT rolsuper FROM pg_roles WHERE rolname = 'idempotency_test_app';
RESET search_path;
DROP EXTENSION idempotency;
DROP SCHEMA bank, app CASCADE;
DROP OWNED BY idempotency_test_app, idempotency_test_teller;
DROP ROLE idempotency_test_app, idempotency_test_teller;
