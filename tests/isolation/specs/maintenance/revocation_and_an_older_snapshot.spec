# A transaction whose snapshot still shows a revoked grant does not restore or retain that grant's privileges. The
# extension raises 40001, and the retry succeeds. The SQL edition ignores the revoked grant.

setup
{
    CREATE ROLE idempotency_test_revoked;
    CREATE ROLE idempotency_test_group;
    CREATE FUNCTION outcome(statement text) RETURNS text LANGUAGE plpgsql AS $$
    BEGIN
        EXECUTE statement;
        RETURN 'done';
    EXCEPTION WHEN serialization_failure THEN
        RETURN SQLSTATE;
    END $$;
    DO $$ BEGIN PERFORM grant_idempotency('idempotency_test_revoked', 'use', ARRAY['*']); END $$;
}
teardown
{
    DO $$ BEGIN PERFORM revoke_idempotency('idempotency_test_revoked'), revoke_idempotency('idempotency_test_group'); END $$;
    DROP FUNCTION outcome;
    DROP ROLE idempotency_test_revoked, idempotency_test_group;
}

session current
step a_begin { BEGIN; }
step a_support { SELECT outcome($$SELECT grant_idempotency('idempotency_test_revoked', 'support', ARRAY['*'])$$); }
step a_again { SELECT outcome($$SELECT grant_idempotency('idempotency_test_revoked', 'use', ARRAY['*'])$$); }
step a_revoke { SELECT outcome($$SELECT revoke_idempotency('idempotency_test_revoked', 'use')$$); }
step a_sync { SELECT outcome('SELECT idempotency_sync_grants()'); }
step a_group { SELECT outcome($$SELECT grant_idempotency('idempotency_test_group', 'use', ARRAY['*'])$$); }
step a_join { GRANT idempotency_test_group TO idempotency_test_revoked; }
step a_leave { REVOKE idempotency_test_group FROM idempotency_test_revoked; }
step a_commit { COMMIT; }
step a_rollback { ROLLBACK; }
step access
{
    SELECT ARRAY(SELECT access FROM idempotency_grant WHERE role = 'idempotency_test_revoked'::regrole ORDER BY 1) AS levels,
           has_function_privilege('idempotency_test_revoked', 'debit_once(bigint, text, bigint)', 'EXECUTE') AS debits,
           has_function_privilege('idempotency_test_revoked', 'find_request(text, text, text)', 'EXECUTE') AS finds;
}

session older
setup { SET default_transaction_isolation = 'repeatable read'; }
step b_committed { SET default_transaction_isolation = 'read committed'; }
step b_serializable { BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT 1 AS begun; }
step b_sync { SELECT outcome('SELECT idempotency_sync_grants()'); }
step b_grant { SELECT outcome($$SELECT grant_idempotency('idempotency_test_revoked', 'read', ARRAY['*'])$$); }
step b_revoke { SELECT outcome($$SELECT revoke_idempotency('idempotency_test_revoked', 'support')$$); }
step b_commit { COMMIT; }

# The role loses "use", whether or not the other transaction waits for the revocation.
permutation a_begin a_revoke b_sync a_commit access b_sync access
permutation b_serializable a_revoke b_sync b_commit access
permutation b_committed a_begin a_revoke b_sync a_commit access
permutation a_begin a_revoke b_grant a_commit access b_grant access

# The role still inherits "use" during the sync, and must lose it with the membership.
permutation a_group a_join a_begin a_revoke b_sync a_commit a_leave access

# find_request belongs to both levels. Neither revocation may leave it for the sake of the other level.
permutation a_support a_begin a_revoke b_revoke a_commit access b_revoke access

# Without a committed revocation, there is no error and the role keeps its access.
permutation a_begin a_revoke b_sync a_rollback access
permutation a_begin a_again a_sync b_sync a_commit access
