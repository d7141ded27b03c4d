# lock_timeout and statement_timeout still apply during a wait with idempotency.wait_timeout, and the first to expire
# raises its own error. Waiting for an account that is locked under another key never raises idempotency_in_progress.

setup
{
    INSERT INTO account VALUES (1, 1000);
    CREATE VIEW total AS
        SELECT account_id, balance, (SELECT count(*) FROM request_result) AS requests,
               (SELECT count(*) FROM processed_message) AS messages
          FROM account ORDER BY account_id;
    CREATE FUNCTION told(statement text) RETURNS text LANGUAGE plpgsql AS $$
    DECLARE result text; reason text;
    BEGIN
        EXECUTE statement INTO result;
        RETURN result;
    EXCEPTION WHEN OTHERS OR query_canceled THEN
        GET STACKED DIAGNOSTICS reason = CONSTRAINT_NAME;
        RETURN concat_ws(' | ', SQLSTATE, nullif(reason, ''), SQLERRM);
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

session winner
step w_begin { BEGIN; }
step w_debit { SELECT debit_once(1, 'k', 100); }
step w_plain { UPDATE account SET balance = balance - 1 WHERE account_id = 1; }
step w_commit { COMMIT; }
step w_rollback { ROLLBACK; }

session loser
step l_begin { BEGIN; }
step l_lock_first { SET lock_timeout = '50ms'; SET statement_timeout = 0; SET idempotency.wait_timeout = '60s'; }
step l_statement_first { SET lock_timeout = 0; SET statement_timeout = '50ms'; SET idempotency.wait_timeout = '60s'; }
step l_ours_first { SET lock_timeout = '60s'; SET statement_timeout = '60s'; SET idempotency.wait_timeout = '50ms'; }
step l_no { RESET lock_timeout; RESET statement_timeout; SET idempotency.wait_timeout = 0; }
step l_no_lock { SET lock_timeout = '50ms'; SET idempotency.wait_timeout = 0; }
step l_settings { SELECT current_setting('lock_timeout') AS lock_timeout, current_setting('statement_timeout') AS statement_timeout; }
step l_debit { SELECT told($$SELECT debit_once(1, 'k', 100)$$); }
step l_other { SELECT told($$SELECT debit_once(1, 'other', 100)$$); }
step l_consume { SELECT told($$SELECT consume_once('s', '00000000-0000-0000-0000-000000000001', 1, 50)$$); }
step l_commit { COMMIT; }

session oracle
step total { TABLE total; }

permutation w_begin w_debit l_lock_first l_debit(*) l_settings w_commit l_debit total
permutation w_begin w_debit l_statement_first l_debit(*) l_settings w_commit l_debit total
permutation w_begin w_debit l_ours_first l_debit(*) l_settings w_commit l_debit total
permutation w_begin w_debit l_ours_first l_begin l_debit(*) l_settings w_rollback l_debit l_commit total

# A call waits for an account that another transaction has updated, however short its wait timeout.
# lock_timeout still applies.
permutation w_begin w_debit l_no l_other w_commit total
permutation w_begin w_debit l_no l_consume w_rollback total
permutation w_begin w_plain l_no l_debit w_commit total
permutation w_begin w_plain l_ours_first l_debit w_commit l_settings total
permutation w_begin w_debit l_no_lock l_other(*) l_settings w_commit l_other total
