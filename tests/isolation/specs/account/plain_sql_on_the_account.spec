# Plain SQL changes the account concurrently. A debit waits for it, and uses the resulting balance. An account that has
# been deleted by then, or whose INSERT has not committed, raises 23503.

setup
{
    INSERT INTO account VALUES (1, 100);
    CREATE VIEW total AS
        SELECT account_id, balance,
               (SELECT count(*) FROM request_result AS r
                 WHERE r.account_id = a.account_id) AS requests,
               (SELECT count(*) FROM processed_message AS m
                 WHERE m.account_id = a.account_id) AS messages
          FROM account AS a ORDER BY account_id;
    CREATE FUNCTION told(statement text) RETURNS text LANGUAGE plpgsql AS $$
    DECLARE result text; name text;
    BEGIN
        EXECUTE statement INTO result;
        RETURN result;
    EXCEPTION WHEN OTHERS THEN
        GET STACKED DIAGNOSTICS name = CONSTRAINT_NAME;
        RETURN concat_ws(' ', SQLSTATE, name);
    END $$;
}
teardown
{
    DROP VIEW total;
    DROP FUNCTION told;
    DELETE FROM request_result;
    DELETE FROM processed_message;
    DELETE FROM account;
}

session sql
step s_begin { BEGIN; }
step s_raise { UPDATE account SET balance = balance + 50; }
step s_spend { UPDATE account SET balance = balance - 50; }
step s_lock { SELECT balance FROM account FOR UPDATE; }
step s_share { SELECT balance FROM account FOR KEY SHARE; }
step s_delete { DELETE FROM account; }
step s_insert { INSERT INTO account VALUES (2, 100); }
step s_commit { COMMIT; }
step s_rollback { ROLLBACK; }

session caller
step c_debit { SELECT told($$SELECT debit_once(1, 'k', 100)$$); }
step c_large { SELECT told($$SELECT debit_once(1, 'k', 120)$$); }
step c_consume {
    SELECT told($$SELECT consume_once('s', '00000000-0000-0000-0000-000000000001', 1, 5)$$);
}
step c_new { SELECT told($$SELECT debit_once(2, 'k', 100)$$); }

session oracle
step total { TABLE total; }

permutation s_begin s_raise c_debit s_commit total
permutation s_raise c_large total
permutation s_begin s_spend c_debit s_commit total
permutation s_begin s_spend c_debit s_rollback total
permutation s_begin s_spend c_consume s_commit total
permutation s_begin s_lock c_debit s_commit total
permutation s_begin s_share c_debit s_commit total
permutation s_begin s_delete c_debit s_commit total
permutation s_begin s_delete c_debit s_rollback total
permutation s_begin s_delete c_consume s_commit total
permutation s_begin s_insert c_new s_commit c_new total
