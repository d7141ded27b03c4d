# A committed grant or revocation applies at an open session's next call, even inside a transaction, at every isolation
# level. An uncommitted or rolled-back one has no effect on other sessions.

setup
{
    CREATE ROLE idempotency_test_grantee;
    GRANT USAGE ON SCHEMA public TO idempotency_test_grantee;
    -- A revocation also removes the role's EXECUTE, without which its calls would not reach the check of the scope.
    GRANT EXECUTE ON FUNCTION find_request TO PUBLIC;
    CREATE FUNCTION told(scope text) RETURNS text LANGUAGE plpgsql AS $$
    DECLARE reason text;
    BEGIN
        PERFORM FROM find_request(scope, 'test:v1', 'k');
        RETURN 'may';
    EXCEPTION WHEN insufficient_privilege THEN
        GET STACKED DIAGNOSTICS reason = CONSTRAINT_NAME;
        RETURN COALESCE(NULLIF(reason, ''), SQLERRM);
    END $$;
    SELECT grant_idempotency('idempotency_test_grantee', 'use', scopes => ARRAY['a']);
}
teardown
{
    SELECT revoke_idempotency('idempotency_test_grantee');
    DROP FUNCTION told;
    REVOKE EXECUTE ON FUNCTION find_request FROM PUBLIC;
    REVOKE ALL ON SCHEMA public FROM idempotency_test_grantee;
    DROP ROLE idempotency_test_grantee;
}

session owner
step o_begin { BEGIN; }
step o_grant { SELECT grant_idempotency('idempotency_test_grantee', 'use', scopes => ARRAY['a','b']); }
step o_narrow { SELECT grant_idempotency('idempotency_test_grantee', 'use', scopes => ARRAY['c']); }
step o_revoke { SELECT revoke_idempotency('idempotency_test_grantee'); }
step o_delete { DELETE FROM idempotency_grant; }
step o_truncate { TRUNCATE idempotency_grant; }
step o_savepoint { SAVEPOINT s; }
step o_rollback_to { ROLLBACK TO s; }
step o_commit { COMMIT; }
step o_rollback { ROLLBACK; }
step o_role { SET ROLE idempotency_test_grantee; }
step o_own { SELECT told('a') AS a, told('b') AS b; }
step o_reset { RESET ROLE; }

session grantee
setup { SET ROLE idempotency_test_grantee; }
step g_rc { BEGIN ISOLATION LEVEL READ COMMITTED; SELECT 1 AS begun; }
step g_rr { BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1 AS begun; }
step g_ser { BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT 1 AS begun; }
step g_calls { SELECT told('a') AS a, told('b') AS b, told('c') AS c; }
step g_commit { COMMIT; }
teardown { RESET ROLE; }

# The grantee calls in autocommit mode, and then in a transaction at each isolation level.
permutation g_calls o_grant g_calls o_narrow g_calls o_revoke g_calls
permutation g_rc g_calls o_grant g_calls o_revoke g_calls g_commit
permutation g_rr g_calls o_grant g_calls o_narrow g_calls o_revoke g_calls g_commit
permutation g_ser g_calls o_grant g_calls o_narrow g_calls o_revoke g_calls g_commit

# A change applies only after its commit, and never if it is rolled back.
permutation g_calls o_begin o_grant g_calls o_commit g_calls
permutation g_calls o_begin o_grant g_calls o_rollback g_calls
permutation g_calls o_begin o_revoke g_calls o_rollback g_calls
permutation g_rr g_calls o_begin o_revoke g_calls o_commit g_calls g_commit
permutation g_calls o_begin o_savepoint o_grant o_rollback_to o_commit g_calls

# A DELETE or TRUNCATE on idempotency_grant also applies at the next call.
permutation g_calls o_delete g_calls
permutation g_rr g_calls o_delete g_calls g_commit
permutation g_calls o_truncate g_calls

# The granting session sees its own grant immediately, and loses it at a rollback.
permutation o_role o_own o_reset o_begin o_grant o_role o_own o_reset o_rollback o_role o_own o_reset
