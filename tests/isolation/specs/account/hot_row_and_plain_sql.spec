# Plain SQL updates the account, once or repeatedly, while a call waits. The call uses the final balance, and never
# reports an existing account as missing.

setup
{
    INSERT INTO account VALUES (1, 100);
    CREATE FUNCTION told(statement text) RETURNS text LANGUAGE plpgsql AS $$
    DECLARE result text; reason text;
    BEGIN
        EXECUTE statement INTO result;
        RETURN concat_ws(' ', result, idempotency_last_table_access());
    EXCEPTION WHEN OTHERS THEN
        GET STACKED DIAGNOSTICS reason = CONSTRAINT_NAME;
        RETURN concat_ws(' ', SQLSTATE, reason);
    END $$;
    CREATE VIEW total AS
        SELECT balance, (SELECT string_agg(concat_ws(' ', request_key, response ->> 'balance'), ', ' ORDER BY request_key) FROM request_result) AS requests,
               (SELECT count(*) FROM processed_message) AS messages FROM account;
}
teardown
{
    DROP VIEW total;
    DROP FUNCTION told;
    DELETE FROM request_result;
    DELETE FROM processed_message;
    DELETE FROM account;
}

session one
step a_begin { BEGIN; }
step a_add { UPDATE account SET balance = balance + 50; }
step a_take { UPDATE account SET balance = balance - 60; }
step a_same { UPDATE account SET balance = balance; }
step a_savepoint { SAVEPOINT s; }
step a_back { ROLLBACK TO s; }
step a_delete { DELETE FROM account; }
step a_commit { COMMIT; }
step a_rollback { ROLLBACK; }

session direct
setup { SET idempotency.table_access = 'auto'; }
step d_begin { BEGIN; }
step d_debit { SELECT told($$SELECT debit_once(1, 'd', 100)$$); }
step d_consume { SELECT told($$SELECT consume_once('d', '00000000-0000-0000-0000-000000000001', 1, 5)$$); }
step d_commit { COMMIT; }

session spi
setup { SET idempotency.table_access = 'spi'; }
step s_debit { SELECT told($$SELECT debit_once(1, 's', 100)$$); }
step s_consume { SELECT told($$SELECT consume_once('s', '00000000-0000-0000-0000-000000000001', 1, 5)$$); }

session oracle
step total { TABLE total; }

permutation a_begin a_add d_debit a_commit total
permutation a_begin a_add s_debit a_commit total
permutation a_begin a_add a_add d_debit a_commit total
permutation a_begin a_take d_debit a_commit total
permutation a_begin a_take s_debit a_commit total
permutation a_begin a_take d_debit a_rollback total
permutation a_begin a_same d_consume a_commit total
permutation a_begin a_same s_consume a_commit total
permutation a_begin a_savepoint a_take d_debit a_back a_commit total
permutation a_begin a_savepoint a_delete a_back d_debit a_commit total
permutation a_begin a_add a_savepoint a_delete a_back d_debit a_commit total
permutation a_begin a_add a_savepoint a_delete a_back s_debit a_commit total
# If the call comes first, the UPDATE waits for it.
permutation d_begin d_debit a_add d_commit total
permutation d_begin d_debit a_begin a_add d_consume d_commit a_commit total
