# While sessions stay connected, the schema and roles are renamed, and the tables change owner. Calls keep working, and
# a revocation still takes effect.

setup
{
    CREATE ROLE idempotency_test_owner;
    CREATE ROLE idempotency_test_heir;
    CREATE ROLE idempotency_test_app;
    DROP EXTENSION idempotency;
    CREATE SCHEMA bank AUTHORIZATION idempotency_test_owner;
    GRANT USAGE ON SCHEMA bank TO PUBLIC;
    CREATE EXTENSION idempotency SCHEMA bank;
    CREATE FUNCTION public.told(call text) RETURNS text LANGUAGE plpgsql AS $$
    DECLARE
        answer text;
        reason text;
    BEGIN
        EXECUTE format('SELECT %s.%s', (SELECT extnamespace::regnamespace FROM pg_extension WHERE extname = 'idempotency'), call) INTO answer;
        RETURN coalesce(answer, 'null');
    EXCEPTION WHEN OTHERS THEN
        GET STACKED DIAGNOSTICS reason = CONSTRAINT_NAME;
        RETURN concat_ws(' ', SQLSTATE, COALESCE(NULLIF(reason, ''), SQLERRM));
    END $$;
    CREATE FUNCTION public.calls(OUT debit text, OUT first text, OUT message text, OUT record text, OUT long text) LANGUAGE sql AS $$
        SELECT public.told('debit_once(1, ''k'', 100)'), public.told('debit_once(1, md5(clock_timestamp()::text), 1) IS NOT NULL'),
               public.told('consume_once(''1'', md5(clock_timestamp()::text)::uuid, 1, 1) > 0'),
               public.told('run_sql_once(''s'', ''pay:v1'', ''k'', ''1'', ''SELECT 7'') IS NULL'),
               public.told('run_sql_once(''s'', ''pay:v1'', ''long'', ''1'', ''SELECT 7'') IS NULL')
    $$;
    CREATE PROCEDURE public.owned_by(who regrole) LANGUAGE plpgsql AS $$
    DECLARE
        tab regclass;
    BEGIN
        FOR tab IN SELECT oid FROM pg_class WHERE relkind = 'r' AND relnamespace = (SELECT extnamespace FROM pg_extension WHERE extname = 'idempotency') LOOP
            EXECUTE format('ALTER TABLE %s OWNER TO %s', tab, who);
        END LOOP;
    END $$;
    CALL public.owned_by('idempotency_test_owner');
    SELECT bank.idempotency_sync_owner();
    INSERT INTO bank.account VALUES (1, 1000);
    SET ROLE idempotency_test_owner;
    SELECT bank.grant_idempotency('idempotency_test_app', 'use', scopes => ARRAY['1', 's']);
    SELECT bank.configure_operation('pay:v1', jsonb_build_object('max_key_bytes', 3));
    RESET ROLE;
}
teardown
{
    DROP EXTENSION idempotency;
    DROP FUNCTION public.calls, public.told;
    DROP PROCEDURE public.owned_by;
    DO $$
    DECLARE
        found name;
    BEGIN
        FOR found IN SELECT rolname FROM pg_roles WHERE rolname LIKE 'idempotency_test%' LOOP
            EXECUTE format('DROP OWNED BY %I', found);
            EXECUTE format('DROP ROLE %I', found);
        END LOOP;
    END $$;
    CREATE EXTENSION idempotency SCHEMA public;
}

# Each permutation calls before the change, so that the session has cached plans and table metadata.
session app
setup { SET ROLE idempotency_test_app; }
step a_calls { SELECT * FROM public.calls(); }
step a_begin { BEGIN; }
step a_commit { COMMIT; }

session owner
setup { SET ROLE idempotency_test_owner; }
step o_calls { SELECT public.told('debit_once(1, ''o'', 1) IS NOT NULL') AS debit, public.told('configure_operation(''pay:v1'', jsonb_build_object(''max_key_bytes'', 3)) IS NULL') AS contract; }
step o_revoke { SELECT public.told('revoke_idempotency(''idempotency_test_app'')'); }
step o_grant { SELECT public.told('grant_idempotency(''idempotency_test_app'', ''use'', ARRAY[''1'', ''s''])'); }
step o_longer { SELECT public.told('configure_operation(''pay:v1'', jsonb_build_object(''max_key_bytes'', 4))'); }

session heir
setup { SET ROLE idempotency_test_heir; }
step h_calls { SELECT public.told('debit_once(1, ''h'', 1) IS NOT NULL') AS debit, public.told('configure_operation(''pay:v1'', jsonb_build_object(''max_key_bytes'', 3)) IS NULL') AS contract; }
step h_revoke { SELECT public.told('revoke_idempotency(''idempotency_test_app'')'); }
step h_revoke_renamed { SELECT public.told('revoke_idempotency(''idempotency_test_other'')'); }

session dba
step d_schema { ALTER SCHEMA bank RENAME TO shop; }
step d_back { ALTER SCHEMA shop RENAME TO bank; }
step d_owner { CALL public.owned_by('idempotency_test_heir'); }
step d_sync { SELECT public.told('idempotency_sync_owner()'); }
step d_reassign { REASSIGN OWNED BY idempotency_test_owner TO idempotency_test_heir; }
step d_role { ALTER ROLE idempotency_test_app RENAME TO idempotency_test_other; }
step d_heir { ALTER ROLE idempotency_test_heir RENAME TO idempotency_test_rich; }

permutation a_calls o_calls d_schema a_calls o_calls o_revoke a_calls o_grant a_calls o_longer a_calls d_back a_calls o_calls
permutation a_calls a_begin a_calls d_schema a_calls a_commit a_calls
permutation a_calls o_calls h_calls d_owner a_calls o_calls h_calls d_sync a_calls o_calls h_calls h_revoke a_calls
permutation a_calls o_calls h_calls d_reassign a_calls o_calls h_calls d_sync a_calls o_calls h_calls h_revoke a_calls
permutation a_calls d_owner d_sync h_calls d_role d_heir a_calls h_calls h_revoke_renamed a_calls
