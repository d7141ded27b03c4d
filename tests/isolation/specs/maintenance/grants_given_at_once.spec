# Concurrent grants and revocations run one after the other, and do not fail with "tuple concurrently updated". A
# session that only calls the extension waits for neither.

setup
{
    CREATE ROLE idempotency_test_one;
    CREATE ROLE idempotency_test_two;
    INSERT INTO account VALUES (1, 1000);
    CREATE FUNCTION told(statement text) RETURNS text LANGUAGE plpgsql AS $$
    DECLARE result text;
    BEGIN
        EXECUTE statement INTO result;
        RETURN coalesce(nullif(result, ''), 'done');
    EXCEPTION WHEN OTHERS THEN
        RETURN concat_ws(' | ', SQLSTATE, SQLERRM);
    END $$;
}
teardown
{
    SELECT revoke_idempotency('idempotency_test_one', 'use'), revoke_idempotency('idempotency_test_two', 'use');
    DROP FUNCTION told;
    DROP ROLE idempotency_test_one;
    DROP ROLE idempotency_test_two;
    DELETE FROM request_result;
    DELETE FROM account;
}

session one
step a_begin { BEGIN; }
step a_grant { SELECT told($$SELECT grant_idempotency('idempotency_test_one', 'use', ARRAY['*'])$$); }
step a_revoke { SELECT told($$SELECT revoke_idempotency('idempotency_test_one', 'use')$$); }
step a_owner { SELECT told('SELECT idempotency_sync_owner()'); }
step a_sync { SELECT told('SELECT idempotency_sync_grants()'); }
step a_commit { COMMIT; }
step a_rollback { ROLLBACK; }

session two
step b_grant { SELECT told($$SELECT grant_idempotency('idempotency_test_two', 'use', ARRAY['*'])$$); }
step b_revoke { SELECT told($$SELECT revoke_idempotency('idempotency_test_two', 'use')$$); }
step b_owner { SELECT told('SELECT idempotency_sync_owner()'); }
step b_sync { SELECT told('SELECT idempotency_sync_grants()'); }
step b_same { SELECT told($$SELECT grant_idempotency('idempotency_test_one', 'use', ARRAY['1'])$$); }

session caller
step c_debit { SELECT told($$SELECT debit_once(1, 'k', 1)$$); }

session oracle
step total { SELECT role, access, scopes, has_function_privilege(role::oid, 'debit_once(bigint, text, bigint)', 'EXECUTE') AS may FROM idempotency_grant ORDER BY role::text; }

permutation a_begin a_grant b_grant c_debit a_commit total
permutation a_begin a_grant b_grant a_rollback total
permutation b_grant a_begin a_grant b_revoke a_commit total
permutation a_grant b_grant a_begin a_revoke b_revoke c_debit a_commit total
permutation a_begin a_grant b_same a_commit total
permutation a_begin a_owner b_grant a_commit total
permutation a_begin a_grant b_owner a_commit total
permutation a_grant a_begin a_sync b_sync c_debit a_commit total
