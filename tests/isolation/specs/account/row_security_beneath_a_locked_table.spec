# Under row security, a call reads account before its record, but locks the record table first. It therefore does not
# deadlock with a session that locks both tables in that order.

setup
{
    CREATE ROLE idempotency_test_shop;
    INSERT INTO account VALUES (1, 1000);
    CREATE POLICY every_account ON account USING (true);
    ALTER TABLE account ENABLE ROW LEVEL SECURITY;
    GRANT SELECT, UPDATE ON account TO idempotency_test_shop;
    SELECT grant_idempotency('idempotency_test_shop', 'use', scopes => ARRAY['*']);
}
teardown
{
    SELECT revoke_idempotency('idempotency_test_shop');
    REVOKE ALL ON account FROM idempotency_test_shop;
    ALTER TABLE account DISABLE ROW LEVEL SECURITY;
    DROP POLICY every_account ON account;
    DROP ROLE idempotency_test_shop;
    DELETE FROM request_result;
    DELETE FROM account;
}

session client
setup { RESET ROLE; SET deadlock_timeout = '10 ms'; SET ROLE idempotency_test_shop; }
step c_first { SELECT debit_once(1, 'first', 1); }
step c_debit { SELECT debit_once(1, 'k', 5); }
step c_find { SELECT state FROM find_request('1', 'debit:v1', 'first'); }
step c_repeatable_read { BEGIN ISOLATION LEVEL REPEATABLE READ; }
step c_commit { COMMIT; }

session owner
step o_begin { BEGIN; }
step o_records { LOCK TABLE request_result IN ACCESS EXCLUSIVE MODE; }
step o_account { LOCK TABLE account IN ACCESS EXCLUSIVE MODE; }
step o_disable { ALTER TABLE account DISABLE ROW LEVEL SECURITY; }
step o_hide { ALTER TABLE account ENABLE ROW LEVEL SECURITY; ALTER POLICY every_account ON account USING (false); }
step o_commit { COMMIT; }

permutation c_first o_begin o_records c_debit o_account o_commit
permutation c_first o_begin o_records c_find o_account o_commit
# Above READ COMMITTED, row security that is enabled during the wait hides the record.
permutation o_disable c_first o_begin o_records c_repeatable_read c_find o_hide o_commit c_commit
