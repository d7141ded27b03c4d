# While account is locked against writes, a debit waits with its key already reserved, so a second call with that key
# waits up to idempotency.wait_timeout. A debit locks its record table before account, so it does not deadlock with a
# session that locks both in that order.

setup
{
    INSERT INTO account VALUES (1, 1000);
    CREATE FUNCTION told(statement text, OUT result text, OUT code text, OUT message text) LANGUAGE plpgsql AS $$
    BEGIN
        EXECUTE statement INTO result;
    EXCEPTION WHEN OTHERS THEN
        GET STACKED DIAGNOSTICS code = RETURNED_SQLSTATE, message = MESSAGE_TEXT;
    END $$;
    CREATE VIEW total AS SELECT (SELECT balance FROM account) AS balance, (SELECT count(*) FROM request_result) AS requests;
}
teardown
{
    DROP VIEW total;
    DROP FUNCTION told;
    DELETE FROM request_result;
    DELETE FROM processed_message;
    DELETE FROM account;
}

session owner
setup { SET deadlock_timeout = '10 ms'; }
step o_begin { BEGIN; }
step o_account { LOCK TABLE account IN SHARE MODE; }
step o_records { LOCK TABLE request_result IN SHARE MODE; }
step o_messages { LOCK TABLE processed_message IN SHARE MODE; }
step o_whole { LOCK TABLE account IN ACCESS EXCLUSIVE MODE; }
step o_others { LOCK TABLE accepted_message, idempotency_record, idempotency_attempt_history IN ACCESS EXCLUSIVE MODE; }
step o_commit { COMMIT; }

session first
setup { SET deadlock_timeout = '10 s'; }
step f_debit { SELECT replayed, response FROM debit_request(1, 'k', 20); }
step f_consume { SELECT consume_once('s', '00000000-0000-0000-0000-000000000001', 1, 20); }

session second
setup { SET idempotency.wait_timeout = '50 ms'; }
step s_debit { SELECT * FROM told($$SELECT debit_once(1, 'k', 20)$$); }
step s_other { SELECT * FROM told($$SELECT debit_once(1, 'k', 21)$$); }
step s_done { SELECT; }

session oracle
step total { TABLE total; }

# Even a session's first call waits for no table that it does not use, and locks the others in that order.
permutation o_begin o_others f_debit o_commit total
permutation o_begin o_records s_debit(*) o_whole o_commit total
permutation o_begin o_records f_debit o_whole o_commit total
permutation o_begin o_messages f_consume o_whole o_commit total
permutation o_begin o_account f_debit s_debit(*) s_done o_commit total s_debit s_other
permutation o_begin o_records f_debit o_account o_commit total
