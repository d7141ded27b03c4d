# A change of role membership applies at an open session's next call, as a grant does.

setup
{
    CREATE ROLE idempotency_test_tenant;
    CREATE ROLE idempotency_test_clerk;
    GRANT USAGE ON SCHEMA public TO idempotency_test_clerk;
    SELECT grant_idempotency('idempotency_test_tenant', 'use', scopes => ARRAY['a']),
           grant_idempotency('idempotency_test_clerk', 'use', scopes => ARRAY['b']);
    CREATE FUNCTION told(scope text) RETURNS text LANGUAGE plpgsql AS $$
    DECLARE reason text;
    BEGIN
        PERFORM FROM find_request(scope, 'test:v1', 'k');
        RETURN 'may';
    EXCEPTION WHEN insufficient_privilege THEN
        GET STACKED DIAGNOSTICS reason = CONSTRAINT_NAME;
        RETURN COALESCE(NULLIF(reason, ''), SQLERRM);
    END $$;
}
teardown
{
    SELECT revoke_idempotency('idempotency_test_tenant'), revoke_idempotency('idempotency_test_clerk');
    DROP FUNCTION told;
    DROP OWNED BY idempotency_test_tenant, idempotency_test_clerk;
    DROP ROLE idempotency_test_tenant, idempotency_test_clerk;
}

session dba
step d_begin { BEGIN; }
step d_add { GRANT idempotency_test_tenant TO idempotency_test_clerk; }
step d_remove { REVOKE idempotency_test_tenant FROM idempotency_test_clerk; }
step d_super { ALTER ROLE idempotency_test_clerk SUPERUSER; }
step d_nosuper { ALTER ROLE idempotency_test_clerk NOSUPERUSER; }
step d_commit { COMMIT; }
step d_rollback { ROLLBACK; }

session clerk
setup { SET ROLE idempotency_test_clerk; }
step c_rr { BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1 AS begun; }
step c_calls { SELECT told('a') AS a, told('b') AS b; }
step c_commit { COMMIT; }
teardown { RESET ROLE; }

permutation c_calls d_add c_calls d_remove c_calls
permutation c_rr c_calls d_add c_calls d_remove c_calls c_commit
permutation c_calls d_begin d_add c_calls d_rollback c_calls
permutation c_calls d_begin d_add c_calls d_commit c_calls
permutation c_calls d_super c_calls d_nosuper c_calls
