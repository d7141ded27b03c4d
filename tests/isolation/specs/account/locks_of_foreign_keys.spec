# Row locks on an account, on both access paths. A call does not wait for a foreign key's lock, but waits for stronger
# ones. A call does not block foreign key checks.

setup
{
    INSERT INTO account VALUES (1, 100);
    CREATE TABLE invoice (n int, account_id bigint REFERENCES account);
    CREATE FUNCTION told(statement text) RETURNS text LANGUAGE plpgsql AS $$
    DECLARE result text;
    BEGIN
        EXECUTE statement INTO result;
        RETURN concat_ws(' ', result, idempotency_last_table_access());
    EXCEPTION WHEN OTHERS THEN
        RETURN SQLSTATE;
    END $$;
    CREATE VIEW total AS
        SELECT balance, (SELECT count(*) FROM request_result) AS requests, (SELECT count(*) FROM processed_message) AS messages,
               (SELECT count(*) FROM invoice) AS invoices FROM account;
}
teardown
{
    DROP VIEW total;
    DROP FUNCTION told;
    DROP TABLE invoice;
    DELETE FROM request_result;
    DELETE FROM processed_message;
    DELETE FROM account;
}

session other
step o_begin { BEGIN; }
step o_invoice { INSERT INTO invoice VALUES (1, 1); }
step o_key_share { SELECT balance FROM account FOR KEY SHARE; }
step o_share { SELECT balance FROM account FOR SHARE; }
step o_no_key_update { SELECT balance FROM account FOR NO KEY UPDATE; }
step o_update { SELECT balance FROM account FOR UPDATE; }
step o_pay { UPDATE account SET balance = balance - 1; }
step o_commit { COMMIT; }
step o_rollback { ROLLBACK; }

session another
step a_begin { BEGIN; }
step a_key_share { SELECT balance FROM account FOR KEY SHARE; }
step a_invoice { INSERT INTO invoice VALUES (2, 1); }
step a_commit { COMMIT; }

session direct
setup { SET idempotency.table_access = 'auto'; }
step d_begin { BEGIN; }
step d_debit { SELECT told($$SELECT debit_once(1, 'd', 10)$$); }
step d_consume { SELECT told($$SELECT consume_once('d', '00000000-0000-0000-0000-000000000001', 1, 5)$$); }
step d_commit { COMMIT; }
step d_rollback { ROLLBACK; }

session spi
setup { SET idempotency.table_access = 'spi'; }
step s_begin { BEGIN; }
step s_debit { SELECT told($$SELECT debit_once(1, 's', 10)$$); }
step s_consume { SELECT told($$SELECT consume_once('s', '00000000-0000-0000-0000-000000000001', 1, 5)$$); }
step s_commit { COMMIT; }

session oracle
step total { TABLE total; }

# A call does not wait for FOR KEY SHARE, which foreign key checks take.
permutation o_begin o_invoice d_debit o_commit total
permutation o_begin o_invoice s_debit o_commit total
permutation o_begin o_key_share d_debit s_debit d_consume s_consume o_commit total
permutation o_begin o_key_share a_begin a_key_share d_debit o_commit s_debit a_commit total
# It waits for FOR SHARE, FOR NO KEY UPDATE, FOR UPDATE and an UPDATE.
permutation o_begin o_share d_debit o_commit total
permutation o_begin o_share s_debit o_commit total
permutation o_begin o_no_key_update d_consume o_rollback total
permutation o_begin o_no_key_update s_consume o_rollback total
permutation o_begin o_update d_debit o_commit total
permutation o_begin o_update s_debit o_commit total
permutation o_begin o_key_share o_pay d_debit o_commit total
permutation o_begin o_key_share o_pay s_debit o_commit total
permutation o_begin o_share a_begin a_key_share d_debit o_commit a_commit total
# A foreign key check does not wait for an uncommitted debit.
permutation d_begin d_debit o_invoice a_begin a_key_share d_commit a_commit total
permutation s_begin s_debit o_invoice a_begin a_key_share s_commit a_commit total
# One transaction references the account while another debits it, in either order, and neither waits.
permutation d_begin d_debit o_begin o_invoice d_consume d_rollback o_commit d_debit total
permutation o_begin o_invoice d_begin d_debit a_invoice o_commit d_commit total
