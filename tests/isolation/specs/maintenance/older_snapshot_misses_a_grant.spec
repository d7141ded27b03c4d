# A change of a role's access fails with 40001 if its snapshot misses a grant to that role, and the retry succeeds.
# The SQL edition raises no error. It revokes the named level, and the privileges that it shares with the missed one.

setup
{
    CREATE ROLE idempotency_test_granted;
    CREATE ROLE idempotency_test_other;
    CREATE FUNCTION outcome(statement text) RETURNS text LANGUAGE plpgsql AS $$
    BEGIN
        EXECUTE statement;
        RETURN 'done';
    EXCEPTION WHEN serialization_failure THEN
        RETURN SQLSTATE;
    END $$;
}
teardown
{
    DO $$ BEGIN PERFORM revoke_idempotency('idempotency_test_granted'), revoke_idempotency('idempotency_test_other'); END $$;
    DROP FUNCTION outcome;
    DROP ROLE idempotency_test_granted, idempotency_test_other;
}

session current
step a_begin { BEGIN; }
step a_grant { SELECT outcome($$SELECT grant_idempotency('idempotency_test_granted', 'use', ARRAY['*'])$$); }
step a_other { SELECT outcome($$SELECT grant_idempotency('idempotency_test_other', 'use', ARRAY['*'])$$); }
step a_commit { COMMIT; }
step a_rollback { ROLLBACK; }
step access
{
    SELECT ARRAY(SELECT access FROM idempotency_grant WHERE role = 'idempotency_test_granted'::regrole ORDER BY 1) AS levels,
           has_function_privilege('idempotency_test_granted', 'find_request(text, text, text)', 'EXECUTE') AS finds;
}

session older
setup { SET default_transaction_isolation = 'serializable'; }
step b_begin { BEGIN; }
step b_support { SELECT outcome($$SELECT grant_idempotency('idempotency_test_granted', 'support', ARRAY['*'])$$); }
step b_other { SELECT outcome($$SELECT grant_idempotency('idempotency_test_other', 'use', ARRAY['*'])$$); }
step b_revoke_use { SELECT outcome($$SELECT revoke_idempotency('idempotency_test_granted', 'use')$$); }
step b_revoke_support { SELECT outcome($$SELECT revoke_idempotency('idempotency_test_granted', 'support')$$); }
step b_sync { SELECT outcome('SELECT idempotency_sync_grants()'); }
step b_commit { COMMIT; }

# The revocation must not leave the grant behind.
permutation a_begin a_grant b_revoke_use a_commit b_revoke_use access

# find_request belongs to both levels, so the role must keep it.
permutation b_support a_begin a_grant b_revoke_support a_commit access

# There is no error after a rollback, for a grant to another role, or for the transaction's own changes.
permutation a_begin a_grant b_revoke_use a_rollback
permutation a_begin a_grant b_other a_commit
permutation a_begin a_other b_revoke_use a_commit
permutation b_begin b_support b_revoke_use b_sync b_revoke_support b_commit access
