# A prepared transaction holds its keys until COMMIT PREPARED or ROLLBACK PREPARED. Calls wait for it, or time out, as
# for any other transaction.

setup
{
    INSERT INTO account VALUES (1, 1000);
    CREATE VIEW total AS
        SELECT account_id, balance, (SELECT count(*) FROM request_result) AS requests,
               (SELECT count(*) FROM idempotency_record) AS records
          FROM account ORDER BY account_id;
    CREATE FUNCTION told(statement text) RETURNS text LANGUAGE plpgsql AS $$
    DECLARE result text; reason text;
    BEGIN
        EXECUTE statement INTO result;
        RETURN result;
    EXCEPTION WHEN OTHERS THEN
        GET STACKED DIAGNOSTICS reason = CONSTRAINT_NAME;
        RETURN concat_ws(' | ', SQLSTATE, nullif(reason, ''), SQLERRM);
    END $$;
}
teardown
{
    DROP VIEW total;
    DROP FUNCTION told;
    DELETE FROM request_result;
    DELETE FROM idempotency_record;
    DELETE FROM account;
}

session winner
step w_begin { BEGIN; }
step w_debit { SELECT debit_once(1, 'k', 100); }
step w_run { SELECT state FROM run_sql_once('s', 'test:v1', 'k', '[]', 'SELECT 1'); }
step w_prepare { PREPARE TRANSACTION 'idempotency_test_key'; }

session other
step o_commit { COMMIT PREPARED 'idempotency_test_key'; }
step o_rollback { ROLLBACK PREPARED 'idempotency_test_key'; }

session loser
step l_no { SET idempotency.wait_timeout = 0; }
step l_time { SET idempotency.wait_timeout = '50ms'; }
step l_ever { SET idempotency.wait_timeout = -1; }
step l_debit { SELECT told($$SELECT debit_once(1, 'k', 100)$$); }
step l_run { SELECT told($$SELECT state || replayed FROM run_sql_once('s', 'test:v1', 'k', '[]', 'SELECT 1')$$); }
step l_abandon { SELECT told($$SELECT state FROM abandon_request('s', 'test:v1', 'k')$$); }
step l_find { SELECT count(*) FROM find_request('s', 'test:v1', 'k'); }

session oracle
step total { TABLE total; }

permutation w_begin w_debit w_run w_prepare l_no l_debit l_run l_abandon l_find o_commit l_debit l_run l_abandon total
permutation w_begin w_debit w_run w_prepare l_time l_debit l_run l_abandon o_rollback l_debit l_run total
permutation w_begin w_debit w_prepare l_ever l_debit(*) o_commit total
permutation w_begin w_debit w_prepare l_ever l_debit(*) o_rollback total
permutation w_begin w_run w_prepare l_ever l_abandon(*) o_rollback l_run total
