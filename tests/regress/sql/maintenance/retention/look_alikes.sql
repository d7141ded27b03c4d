\i tests/regress/helpers/start.psql
-- A purge uses no operator or type from the caller's search_path or temporary schema.
CREATE ROLE idempotency_test_operator;
SELECT FROM grant_idempotency('idempotency_test_operator', 'operate', '{*}');
SELECT FROM unnest('{accept:v1, work:v1}'::text[]) AS name, configure_operation(name, '{"retention": "1 day"}');
INSERT INTO accepted_message (subscriber, message_id, accepted_at)
SELECT 's', n, now() - n * interval '2 days' FROM generate_series(0, 2) AS n;
INSERT INTO idempotency_record (scope, operation, request_key, state, request, response, completed_at)
SELECT 's', 'work:v1', n, 'completed', '1', '1', now() - n * interval '2 days' FROM generate_series(0, 2) AS n;

-- Each look-alike operator raises an error, and each temporary type rejects all values.
CREATE SCHEMA planted;
GRANT USAGE ON SCHEMA planted TO PUBLIC;
DO $$
DECLARE
    type text;
    operator text;
BEGIN
    FOREACH type IN ARRAY '{timestamptz, tid, int8, text}'::text[] LOOP
        EXECUTE format('CREATE FUNCTION planted.trap(%1$s, %1$s) RETURNS bool LANGUAGE plpgsql AS %L',
                       type, 'BEGIN RAISE ''a look-alike ran''; END');
        FOREACH operator IN ARRAY '{<, =, >=, <>}'::text[] LOOP
            EXECUTE format('CREATE OPERATOR planted.%s (LEFTARG = %s, RIGHTARG = %2$s, FUNCTION = planted.trap)', operator, type);
        END LOOP;
        EXECUTE format('CREATE DOMAIN pg_temp.%s AS %1$s CHECK (false)', type);
    END LOOP;
END $$;
SET search_path = pg_temp, planted, public, pg_catalog;
SELECT now() < now();
SELECT '(0,1)'::tid;

-- The owner and an operator each purge the four expired records, and keep the two others.
BEGIN;
SELECT purge_idempotency_batch(10);
ROLLBACK;
SET ROLE idempotency_test_operator;
SELECT purge_idempotency_batch(10);
RESET ROLE;
RESET search_path;
DISCARD TEMP;
SELECT message_id, request_key FROM accepted_message, idempotency_record;
SELECT FROM revoke_idempotency('idempotency_test_operator');
DROP ROLE idempotency_test_operator;
