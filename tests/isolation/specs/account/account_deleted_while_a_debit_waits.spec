# An account is deleted, or its ID changed, while a call waits for it. The call fails with the foreign key's error,
# identically on both access paths, and stores nothing.

setup
{
    INSERT INTO account VALUES (1, 100);
    CREATE FUNCTION told(statement text, OUT result text, OUT code text, OUT message text, OUT detail text,
                         OUT relation text, OUT reason text) LANGUAGE plpgsql AS $$
    BEGIN
        EXECUTE statement INTO result;
    EXCEPTION WHEN OTHERS THEN
        GET STACKED DIAGNOSTICS code = RETURNED_SQLSTATE, message = MESSAGE_TEXT, detail = PG_EXCEPTION_DETAIL,
            relation = TABLE_NAME, reason = CONSTRAINT_NAME;
        relation := (SELECT concat_ws('.', n, relation) FROM (SELECT 'public' AS n) AS s);
    END $$;
    CREATE VIEW total AS
        SELECT (SELECT string_agg(concat_ws('=', account_id, balance), ' ' ORDER BY account_id) FROM account) AS balances,
               (SELECT count(*) FROM request_result) AS requests, (SELECT count(*) FROM processed_message) AS messages;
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
step q_begin { BEGIN; }
step q_delete { DELETE FROM account; }
step q_move { UPDATE account SET account_id = 9; }
step q_there_and_back { UPDATE account SET account_id = 9; UPDATE account SET account_id = 1; }
step q_raise { UPDATE account SET balance = balance + 5; }
step q_commit { COMMIT; }

session direct
setup { SET idempotency.table_access = 'auto'; }
step d_debit { SELECT * FROM told($$SELECT debit_once(1, 'd', 10)$$); }
step d_consume { SELECT * FROM told($$SELECT consume_once('d', '00000000-0000-0000-0000-000000000001', 1, 5)$$); }

session spi
setup { SET idempotency.table_access = 'spi'; }
step s_debit { SELECT * FROM told($$SELECT debit_once(1, 's', 10)$$); }
step s_consume { SELECT * FROM told($$SELECT consume_once('s', '00000000-0000-0000-0000-000000000001', 1, 5)$$); }

session oracle
step total { TABLE total; }

permutation q_begin q_delete d_debit q_commit total
permutation q_begin q_delete s_debit q_commit total
permutation q_begin q_delete d_consume q_commit total
permutation q_begin q_delete s_consume q_commit total
permutation q_begin q_move d_debit q_commit total
permutation q_begin q_move s_debit q_commit total
permutation q_begin q_move d_consume q_commit total
permutation q_begin q_move s_consume q_commit total
# The result is the same if the balance is updated before the account is deleted or renumbered.
permutation q_begin q_raise q_delete d_debit q_commit total
permutation q_begin q_raise q_delete s_debit q_commit total
permutation q_begin q_raise q_move d_debit q_commit total
permutation q_begin q_raise q_move s_debit q_commit total
# If the ID is changed and then changed back, the debit succeeds.
permutation q_begin q_there_and_back d_debit q_commit total
permutation q_begin q_there_and_back s_debit q_commit total
