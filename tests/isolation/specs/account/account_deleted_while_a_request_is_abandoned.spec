# Abandoning a debit inserts a record that references the account, without updating the account. The call waits for a
# concurrent deletion, and never leaves an orphaned record.

setup
{
    INSERT INTO account VALUES (1, 100);
    CREATE FUNCTION told(statement text, OUT result text, OUT code text, OUT reason text) LANGUAGE plpgsql AS $$
    BEGIN
        EXECUTE statement INTO result;
    EXCEPTION WHEN OTHERS THEN
        GET STACKED DIAGNOSTICS code = RETURNED_SQLSTATE, reason = CONSTRAINT_NAME;
    END $$;
    CREATE VIEW total AS
        SELECT (SELECT count(*) FROM account) AS accounts, (SELECT count(*) FROM request_result) AS requests,
               (SELECT count(*) FROM request_result WHERE account_id NOT IN (SELECT account_id FROM account)) AS orphans;
}
teardown
{
    DROP VIEW total;
    DROP FUNCTION told;
    -- Above READ COMMITTED, a key whose deleted record is still in the index would be inserted with SQL.
    TRUNCATE account, request_result, processed_message;
}

session sql
step q_begin { BEGIN; }
step q_delete { DELETE FROM account; }
step q_move { UPDATE account SET account_id = 9; }
step q_raise { UPDATE account SET balance = balance + 5; }
step q_told { SELECT * FROM told('DELETE FROM account RETURNING account_id'); }
step q_commit { COMMIT; }
step q_rollback { ROLLBACK; }

session direct
setup { SET idempotency.table_access = 'auto'; }
step d_begin { BEGIN; }
step d_repeatable_read { BEGIN ISOLATION LEVEL REPEATABLE READ; }
step d_abandon { SELECT * FROM told($$SELECT state FROM abandon_request('1', 'debit:v1', 'd')$$); }
step d_soon { SELECT * FROM told($$SELECT state FROM abandon_request('1', 'debit:v1', 'd', '10 s')$$); }
step d_commit { COMMIT; }
step d_rollback { ROLLBACK; }

session spi
setup { SET idempotency.table_access = 'spi'; }
step s_begin { BEGIN; }
step s_abandon { SELECT * FROM told($$SELECT state FROM abandon_request('1', 'debit:v1', 's')$$); }
step s_commit { COMMIT; }

session oracle
step total { TABLE total; }

permutation q_begin q_delete d_abandon q_commit total
permutation q_begin q_delete s_abandon q_commit total
permutation q_begin q_delete d_soon q_commit total
permutation q_begin q_delete d_abandon q_rollback total
permutation q_begin q_move d_abandon q_commit total
permutation q_begin q_move s_abandon q_commit total
permutation q_begin q_delete d_repeatable_read d_abandon q_commit d_commit total
# Neither access path waits for an update of the balance.
permutation q_begin q_raise d_abandon s_abandon q_commit total
# If the record comes first, the deletion waits. It fails if the record commits, and succeeds otherwise.
permutation d_begin d_abandon q_told d_commit total
permutation d_repeatable_read d_abandon q_told d_commit total
permutation s_begin s_abandon q_told s_commit total
permutation d_begin d_abandon q_told d_rollback total
