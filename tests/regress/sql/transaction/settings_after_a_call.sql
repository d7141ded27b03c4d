-- A call restores every setting that it changes for itself, even if triggers, policies or effects change settings
-- during it. Their own changes last as long as they would in plain SQL.
\i tests/regress/helpers/start.psql
\pset format unaligned
\pset tuples_only on
CREATE ROLE idempotency_test_app;
SELECT grant_idempotency('idempotency_test_app', 'use', scopes => '{*}');
GRANT SELECT ON pg_settings TO idempotency_test_app;
INSERT INTO account VALUES (1, 1000);
-- A trigger that changes a setting. Its arguments are the name, the value, and whether the change is local.
CREATE FUNCTION set_it() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    PERFORM set_config(TG_ARGV[0], TG_ARGV[1], TG_ARGV[2]::boolean);
    RETURN NEW;
END $$;
CREATE FUNCTION set_it(request jsonb) RETURNS jsonb LANGUAGE sql AS
    $$ SELECT to_jsonb(set_config(request ->> 0, request ->> 1, (request ->> 2)::boolean)) $$;
CREATE TABLE settings_before (name text, setting text);
GRANT SELECT ON settings_before TO PUBLIC;
-- :remember saves all settings, and :differing lists those that have changed since.
\set remember 'TRUNCATE settings_before; INSERT INTO settings_before SELECT name, setting FROM pg_settings;'
\set differing 'SELECT ''DIFFERS'', s.name, b.setting AS before, s.setting AS after FROM pg_settings AS s JOIN public.settings_before AS b USING (name) WHERE s.setting IS DISTINCT FROM b.setting ORDER BY s.name;'
\set debit 'SELECT debit_once(1, gen_random_uuid()::text, 1) IS NOT NULL;'
\set message 'SELECT consume_once(''s'', gen_random_uuid(), 1, 1) IS NOT NULL;'
\set request 'SELECT state FROM run_sql_once(''s'', ''test:v1'', gen_random_uuid()::text, ''1'', ''SELECT 7'');'
\set bounded_request 'SELECT state FROM run_sql_once(''s'', ''test:v1'', gen_random_uuid()::text, ''1'', ''SELECT 7'', wait_timeout => ''300 ms'');'
\set reservation 'SELECT r.state, c.state FROM gen_random_uuid() AS key, reserve_request(''s'', ''test:v1'', key::text, ''1'') AS r, complete_request(''s'', ''test:v1'', key::text, ''1'') AS c;'

-- Triggers on the record tables set lock_timeout locally during calls with a wait timeout. No setting stays changed.
CREATE TRIGGER before BEFORE INSERT ON request_result FOR EACH ROW EXECUTE FUNCTION set_it('lock_timeout', '7s', 'true');
CREATE TRIGGER after AFTER INSERT ON processed_message FOR EACH ROW EXECUTE FUNCTION set_it('lock_timeout', '7s', 'true');
CREATE TRIGGER before BEFORE INSERT ON idempotency_record FOR EACH STATEMENT EXECUTE FUNCTION set_it('lock_timeout', '7s', 'true');
SET idempotency.wait_timeout = '300ms';
:remember
:debit :message :request :bounded_request :reservation
:differing
SHOW lock_timeout; SHOW idempotency.wait_timeout;
DISCARD ALL;
SHOW lock_timeout; SHOW idempotency.wait_timeout;
-- The session's own lock_timeout is preserved, whether it is longer or shorter than the wait timeout.
SET idempotency.wait_timeout = '300ms';
SET lock_timeout = '2s';
:remember
:debit :message :request
SHOW lock_timeout;
SET lock_timeout = '100ms';
:debit :message :request
SHOW lock_timeout;
RESET lock_timeout;
SHOW lock_timeout;
:remember
-- No setting stays changed after a rollback or a savepoint, or if the transaction has set lock_timeout itself.
BEGIN; :debit :message :request ROLLBACK;
:differing
BEGIN; SAVEPOINT here; :debit :request ROLLBACK TO here; COMMIT;
:differing
BEGIN; SAVEPOINT here; :debit :request RELEASE here; COMMIT;
:differing
BEGIN; SET LOCAL lock_timeout = '5s'; :debit :message :request COMMIT;
:differing
BEGIN; SET lock_timeout = '5s'; :debit ROLLBACK;
:differing
-- The same holds for a caller that does not own the tables.
SET ROLE idempotency_test_app;
BEGIN; :debit :message :request COMMIT;
:differing
SHOW lock_timeout;
RESET ROLE;
-- The same holds after a failed call.
SELECT debit_once(2, 'no account', 1);
SELECT debit_once(1, 'too much', 1000000);
BEGIN; SAVEPOINT here; SELECT debit_once(1, 'too much', 1000000); ROLLBACK TO here; :debit COMMIT;
:differing
-- The same holds if the trigger sets idempotency.wait_timeout locally.
DROP TRIGGER before ON request_result;
CREATE TRIGGER before BEFORE INSERT ON request_result FOR EACH ROW EXECUTE FUNCTION set_it('idempotency.wait_timeout', '9s', 'true');
:debit
:differing
DROP TRIGGER before ON request_result;

-- A trigger's session-level change persists if the transaction commits, and not if it rolls back.
CREATE TRIGGER before BEFORE INSERT ON request_result FOR EACH ROW EXECUTE FUNCTION set_it('lock_timeout', '7s', 'false');
BEGIN; :debit ROLLBACK;
:differing
:debit
:differing
RESET lock_timeout;
:differing
RESET idempotency.wait_timeout;
:remember
:debit
:differing
RESET lock_timeout;
-- If the caller is not the owner, even a session-level change by the owner's trigger is reverted.
SET ROLE idempotency_test_app;
:debit
:differing
SET idempotency.wait_timeout = '300ms';
BEGIN; :debit COMMIT;
SHOW lock_timeout;
RESET idempotency.wait_timeout;
RESET ROLE;
DROP TRIGGER before ON request_result;
DROP TRIGGER before ON idempotency_record;
DROP TRIGGER after ON processed_message;

-- A policy's function changes planner settings while the extension plans a statement. No setting stays changed.
CREATE FUNCTION is_allowed(n int) RETURNS boolean LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
    PERFORM set_config('enable_seqscan', 'on', true), set_config('plan_cache_mode', 'auto', true);
    RETURN true;
END $$;
GRANT SELECT, UPDATE ON account TO idempotency_test_app;
CREATE POLICY everybody ON account USING (is_allowed(1));
ALTER TABLE account ENABLE ROW LEVEL SECURITY;
:remember
SET ROLE idempotency_test_app;
:debit :message
:differing
RESET ROLE;
ALTER TABLE account DISABLE ROW LEVEL SECURITY;
DROP POLICY everybody ON account;
\c -
\set VERBOSITY terse
-- An effect's changes behave like the caller's own: local ones end with the transaction, and
-- session-level ones persist.
SET idempotency.wait_timeout = '300ms';
SELECT configure_operation('refusing:v1', '{"save_refusals": true}');
:remember
SELECT response FROM run_once('s', 'test:v1', 'effect', '["lock_timeout", "7s", true]', 'set_it(jsonb)');
SELECT response FROM run_once('s', 'refusing:v1', 'effect', '["lock_timeout", "7s", true]', 'set_it(jsonb)');
SELECT response FROM run_once('s', 'test:v1', 'effect 2', '["search_path", "pg_catalog", true]', 'set_it(jsonb)');
SELECT response FROM run_once('s', 'refusing:v1', 'effect 2', '["search_path", "pg_catalog", true]', 'set_it(jsonb)');
SELECT response FROM run_once('s', 'test:v1', 'effect 3', '["enable_seqscan", "off", true]', 'set_it(jsonb)');
:differing
BEGIN;
SELECT response FROM run_once('s', 'test:v1', 'effect 4', '["lock_timeout", "7s", true]', 'set_it(jsonb)');
SHOW lock_timeout;
:debit
SHOW lock_timeout;
COMMIT;
:differing
BEGIN;
SELECT response FROM run_once('s', 'test:v1', 'effect 5', '["lock_timeout", "7s", false]', 'set_it(jsonb)');
ROLLBACK;
:differing
SELECT response FROM run_once('s', 'test:v1', 'effect 6', '["lock_timeout", "7s", false]', 'set_it(jsonb)');
:differing
RESET lock_timeout;
SELECT response FROM run_once('s', 'refusing:v1', 'effect 6', '["search_path", "pg_catalog", false]', 'set_it(jsonb)');
:differing
RESET search_path;
:differing

-- A role that an effect or the owner's trigger sets stays in effect after the call, as in plain SQL.
BEGIN;
SELECT response FROM run_once('s', 'test:v1', 'role', '["role", "idempotency_test_app", true]', 'set_it(jsonb)');
SELECT current_user, current_setting('role');
COMMIT;
SELECT current_user, current_setting('role');
CREATE TRIGGER before BEFORE INSERT ON request_result FOR EACH ROW EXECUTE FUNCTION set_it('role', 'idempotency_test_app', 'true');
BEGIN; :debit
SELECT current_user, current_setting('role');
COMMIT;
SELECT current_user, current_setting('role');
DROP TRIGGER before ON request_result;
CREATE TRIGGER after AFTER UPDATE ON account FOR EACH ROW EXECUTE FUNCTION set_it('role', 'idempotency_test_app', 'false');
:message
SELECT current_user, current_setting('role');
RESET ROLE;
SELECT current_user, current_setting('role');
DROP TRIGGER after ON account;
CREATE TRIGGER after AFTER UPDATE ON idempotency_record FOR EACH ROW EXECUTE FUNCTION set_it('role', 'idempotency_test_app', 'false');
:request
SELECT current_user, current_setting('role');
RESET ROLE;
:differing
