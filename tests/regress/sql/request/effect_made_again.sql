-- A prepared statement refers to its effect by OID, which becomes invalid if the function is dropped
-- and recreated. A completed key still replays, and a first call fails with a hint. An effect that is
-- passed as a parameter is looked up at each call.
\i tests/regress/helpers/start.psql
\pset format unaligned
\pset tuples_only on
CREATE ROLE idempotency_test_app;
SELECT grant_idempotency('idempotency_test_app', 'use', scopes => '{*}');
CREATE FUNCTION pay(request jsonb) RETURNS jsonb LANGUAGE sql AS $$ SELECT '"first"'::jsonb $$;
-- Returns a call's outcome, or its SQLSTATE and what the error text mentions.
CREATE FUNCTION told(statement text) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
    outcome record;
    message text; detail text; hint text;
BEGIN
    EXECUTE statement INTO outcome;
    RETURN outcome::text;
EXCEPTION WHEN OTHERS THEN
    GET STACKED DIAGNOSTICS message = MESSAGE_TEXT, detail = PG_EXCEPTION_DETAIL, hint = PG_EXCEPTION_HINT;
    RETURN concat_ws(' | ', SQLSTATE, CASE WHEN hint <> '' THEN 'with a hint' END,
        CASE WHEN concat(message, detail, hint) ~ 'dropped' THEN 'says that it was dropped' END,
        CASE WHEN hint ~* 'prepare' THEN 'and to prepare anew' END);
END $$;
PREPARE literal AS SELECT state, replayed, response FROM run_once('s', 'pay:v1', $1, '1', 'pay(jsonb)');
PREPARE parameter(text, regprocedure) AS SELECT state, replayed, response FROM run_once('s', 'pay:v1', $1, '1', $2);
PREPARE by_name(text, text) AS SELECT state, replayed, response FROM run_once('s', 'pay:v1', $1, '1', $2::regprocedure);
EXECUTE literal('a');
EXECUTE parameter('b', 'pay(jsonb)');
EXECUTE by_name('c', 'pay(jsonb)');
-- A PL/pgSQL function also caches the statement.
CREATE FUNCTION pay_once(key text) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
    outcome record;
BEGIN
    SELECT state, replayed, response INTO outcome FROM run_once('s', 'pay:v1', key, '1', 'pay(jsonb)');
    RETURN outcome::text;
END $$;
SELECT pay_once('d');
-- Save the OID, as an application might, and drop the function.
SELECT 'pay(jsonb)'::regprocedure::oid AS old \gset

DROP FUNCTION pay(jsonb);
-- Completed keys still replay.
EXECUTE literal('a');
EXECUTE literal('b');
SELECT pay_once('a');
SELECT told($$EXECUTE literal('a')$$);
SELECT told(format('SELECT state, replayed FROM run_once(''s'', ''pay:v1'', ''a'', ''1'', %s)', :old));
-- A first call reports that the function was dropped, and stores nothing.
SELECT told($$EXECUTE literal('new')$$);
SELECT told(format('SELECT state, replayed FROM run_once(''s'', ''pay:v1'', ''new'', ''1'', %s)', :old));
SELECT told($$SELECT pay_once('new')$$);
SELECT count(*) FROM find_request('s', 'pay:v1', 'new');
-- If the effect is passed by name, PostgreSQL itself reports that it does not exist.
SELECT told($$EXECUTE by_name('new', 'pay(jsonb)')$$);
-- A different request under a used key is still a mismatch.
SELECT told(format('SELECT state, replayed FROM run_once(''s'', ''pay:v1'', ''a'', ''2'', %s)', :old));

-- After the function is recreated, cached statements still fail for new keys. Passing it by name runs the new function.
CREATE FUNCTION pay(request jsonb) RETURNS jsonb LANGUAGE sql AS $$ SELECT '"second"'::jsonb $$;
EXECUTE literal('a');
EXECUTE parameter('b', 'pay(jsonb)');
SELECT told($$EXECUTE literal('new')$$);
SELECT told($$SELECT pay_once('new')$$);
SELECT count(*) FROM find_request('s', 'pay:v1', 'new');
EXECUTE parameter('e', 'pay(jsonb)');
EXECUTE by_name('f', 'pay(jsonb)');
-- Once the statement is prepared again, it runs the new function.
DEALLOCATE literal;
PREPARE literal AS SELECT state, replayed, response FROM run_once('s', 'pay:v1', $1, '1', 'pay(jsonb)');
EXECUTE literal('new');
EXECUTE literal('new');
-- A replay succeeds even with OID 0 as its effect. A first call fails.
SELECT told($$SELECT state, replayed FROM run_once('s', 'pay:v1', 'a', '1', 0)$$);
SELECT told($$SELECT state, replayed FROM run_once('s', 'pay:v1', 'new 2', '1', 0)$$);

-- CREATE OR REPLACE keeps the OID, so the prepared statement runs the new body.
CREATE OR REPLACE FUNCTION pay(request jsonb) RETURNS jsonb LANGUAGE sql AS $$ SELECT '"third"'::jsonb $$;
EXECUTE literal('g');
-- If the function is recreated with an invalid signature, replays succeed, and first calls fail.
PREPARE later AS SELECT state, replayed, response FROM run_once('s', 'pay:v1', $1, '1', 'pay(jsonb)');
EXECUTE later('h');
DROP FUNCTION pay(jsonb);
CREATE FUNCTION pay(request jsonb) RETURNS text LANGUAGE sql AS $$ SELECT 'no effect' $$;
EXECUTE later('h');
SELECT told($$EXECUTE later('new 3')$$);
SELECT told($$EXECUTE by_name('h', 'pay(jsonb)')$$);
SELECT told($$EXECUTE by_name('new 3', 'pay(jsonb)')$$);
DROP FUNCTION pay(jsonb);
-- If dropping the function is rolled back, the prepared statement works again.
CREATE FUNCTION pay(request jsonb) RETURNS jsonb LANGUAGE sql AS $$ SELECT '"fourth"'::jsonb $$;
PREPARE latest AS SELECT state, replayed, response FROM run_once('s', 'pay:v1', $1, '1', 'pay(jsonb)');
BEGIN;
DROP FUNCTION pay(jsonb);
SELECT told($$EXECUTE latest('i')$$);
ROLLBACK;
EXECUTE latest('i');

-- A caller that has lost access to the effect can still replay, but cannot make a first call.
CREATE SCHEMA shop;
CREATE FUNCTION shop.pay(request jsonb) RETURNS jsonb LANGUAGE sql AS $$ SELECT '"shop"'::jsonb $$;
GRANT USAGE ON SCHEMA shop TO idempotency_test_app;
SELECT 'shop.pay(jsonb)'::regprocedure::oid AS pay \gset
GRANT EXECUTE ON FUNCTION told TO idempotency_test_app;
SET ROLE idempotency_test_app;
PREPARE as_app AS SELECT state, replayed, response FROM run_once('s', 'pay:v1', $1, '1', :pay);
EXECUTE as_app('j');
RESET ROLE;
REVOKE EXECUTE ON FUNCTION shop.pay FROM PUBLIC;
SET ROLE idempotency_test_app;
EXECUTE as_app('j');
SELECT told($$EXECUTE as_app('new 4')$$);
RESET ROLE;
GRANT EXECUTE ON FUNCTION shop.pay TO PUBLIC;
REVOKE USAGE ON SCHEMA shop FROM idempotency_test_app;
SET ROLE idempotency_test_app;
EXECUTE as_app('j');
SELECT told($$EXECUTE as_app('new 4')$$);
RESET ROLE;
DROP SCHEMA shop CASCADE;
SET ROLE idempotency_test_app;
EXECUTE as_app('j');
SELECT told($$EXECUTE as_app('new 4')$$);
RESET ROLE;
SELECT request_key, response FROM idempotency_record ORDER BY request_key;
