-- The table owner and roles with 'operate' access can purge and erase. Purging requires access to all scopes, and
-- erasing only to the scope concerned. They need no table privileges, and triggers run as the owner.
\i tests/regress/helpers/bare.psql
SET client_min_messages = warning;
CREATE ROLE idempotency_test_owner;
CREATE ROLE idempotency_test_operator;
CREATE ROLE idempotency_test_clerk;
CREATE ROLE idempotency_test_app;
CREATE SCHEMA "the bank" AUTHORIZATION idempotency_test_owner;
SELECT current_database() AS here \gset
GRANT CREATE ON DATABASE :"here" TO idempotency_test_owner;
GRANT USAGE ON SCHEMA t TO PUBLIC;
SET ROLE idempotency_test_owner;
CREATE EXTENSION idempotency SCHEMA "the bank";
GRANT USAGE ON SCHEMA "the bank" TO PUBLIC;
SET search_path = "the bank";
INSERT INTO account VALUES (1, 1000), (2, 1000);
SELECT configure_operation('debit:v1', '{"retention": "30 days"}');
SELECT grant_idempotency('idempotency_test_operator', 'operate', scopes => '{*}'),
       grant_idempotency('idempotency_test_clerk', 'operate', scopes => '{1}'),
       grant_idempotency('idempotency_test_app', 'use', scopes => '{*}'), grant_idempotency('idempotency_test_app', 'read', scopes => '{*}');
CREATE TABLE audit (who text, way text);
CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO "the bank".audit VALUES (current_user, current_setting('search_path'));
    RETURN OLD;
END $$;
CREATE TRIGGER note BEFORE DELETE ON request_result FOR EACH ROW EXECUTE FUNCTION note();
CREATE FUNCTION fill() RETURNS void LANGUAGE sql AS $$
    INSERT INTO "the bank".request_result SELECT 1 + n % 2, 'debit:v1', n, '{"amount": 1}', '{"balance": 1}', now() - interval '31 days'
      FROM generate_series(1, 6) AS n ON CONFLICT DO NOTHING
$$;
SELECT fill();
-- Functions and operators on the caller's search_path do not affect a purge.
RESET ROLE;
CREATE SCHEMA planted AUTHORIZATION idempotency_test_operator;
CREATE FUNCTION planted.clock_timestamp() RETURNS timestamptz LANGUAGE sql AS $$ SELECT 'infinity'::timestamptz $$;
CREATE FUNCTION planted.later(timestamptz, timestamptz) RETURNS bool LANGUAGE sql AS $$ SELECT true $$;
CREATE OPERATOR planted.< (LEFTARG = timestamptz, RIGHTARG = timestamptz, FUNCTION = planted.later);

SET ROLE idempotency_test_operator;
SET search_path = planted, "the bank", pg_catalog;
SELECT purge_idempotency_batch(1);
CALL purge_idempotency(1, 2);
SELECT table_name, records_purged FROM idempotency_purge_progress WHERE records_purged > 0;
SELECT forget_request('2', 'debit:v1', '5'), forget_scope('1');
SELECT a.code, a.message FROM t.attempt($$SELECT idempotency_begin_round()$$) AS a;
SELECT a.code, a.message FROM t.attempt($$TABLE idempotency_purge_state$$) AS a;
SELECT a.code, a.message FROM t.attempt($$SELECT debit_once(1, 'new', 1)$$) AS a;

SET ROLE idempotency_test_clerk;
SET search_path = "the bank";
SELECT a.code, a.reason FROM t.attempt($$SELECT purge_idempotency_batch(1)$$) AS a;
SELECT a.code, a.reason FROM unnest('{NULL, 1000}'::int[]) AS round, t.attempt(format('SELECT idempotency_purge_step(1, %L)', round)) AS a;
CALL purge_idempotency();
SELECT a.code, a.reason FROM t.attempt($$SELECT forget_scope('2')$$) AS a;
SELECT a.code, a.reason FROM t.attempt($$SELECT forget_request('2', 'debit:v1', '1')$$) AS a;
SELECT forget_scope('1');

SET ROLE idempotency_test_app;
SELECT a.code, a.message FROM unnest(ARRAY['SELECT purge_idempotency_batch(1)', 'SELECT forget_scope(''1'')', 'SELECT forget_request(''1'', ''debit:v1'', ''1'')']) AS s, t.attempt(s) AS a;
CALL purge_idempotency();

SET ROLE idempotency_test_owner;
SELECT DISTINCT who, way FROM audit;
SELECT fill();
SELECT purge_idempotency_batch(1);
-- After its grant is revoked, the role cannot purge.
SELECT revoke_idempotency('idempotency_test_operator');
SET ROLE idempotency_test_operator;
CALL purge_idempotency();
RESET ROLE;
-- A superuser can purge.
DROP TRIGGER note ON request_result;
SELECT purge_idempotency_batch(1);
CALL purge_idempotency();
SELECT count(*) FROM request_result WHERE request <> 'null';

SET ROLE idempotency_test_owner;
SELECT revoke_idempotency('idempotency_test_clerk'), revoke_idempotency('idempotency_test_app');
RESET ROLE;
SET client_min_messages = error;
DROP EXTENSION idempotency CASCADE;
DROP SCHEMA "the bank", planted CASCADE;
DROP OWNED BY idempotency_test_owner, idempotency_test_operator, idempotency_test_clerk, idempotency_test_app;
DROP ROLE idempotency_test_owner, idempotency_test_operator, idempotency_test_clerk, idempotency_test_app;
