# A waiting call fails with the usual error at its own lock_timeout or statement_timeout, and the winner is unaffected.
# told() returns the SQLSTATE and message.

setup
{
    INSERT INTO account VALUES (1, 1000);
    CREATE VIEW total AS
        SELECT account_id, balance,
               (SELECT count(*) FROM request_result AS r
                 WHERE r.account_id = a.account_id) AS requests,
               (SELECT count(*) FROM processed_message AS m
                 WHERE m.account_id = a.account_id) AS messages
          FROM account AS a ORDER BY account_id;
    CREATE FUNCTION told(statement text) RETURNS text LANGUAGE plpgsql AS $$
    DECLARE result text;
    BEGIN
        EXECUTE statement INTO result;
        RETURN result;
    EXCEPTION WHEN OTHERS OR query_canceled THEN
        RETURN concat_ws(' ', SQLSTATE, SQLERRM);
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
step w_consume {
    SELECT consume_once('s', '00000000-0000-0000-0000-000000000001', 1, 50) AS balance;
}
step w_commit { COMMIT; }

session loser
step l_lock { SET lock_timeout = '50ms'; SET statement_timeout = 0; }
step l_statement { SET statement_timeout = '50ms'; SET lock_timeout = 0; }
step l_reset { RESET ALL; }
step l_begin { BEGIN; }
step l_debit { SELECT told($$SELECT debit_once(1, 'k', 100)$$); }
step l_consume {
    SELECT told($$SELECT consume_once('s', '00000000-0000-0000-0000-000000000001', 1, 50)$$);
}
step l_plain { SELECT debit_once(1, 'k', 100); }
step l_again { SELECT replayed, response FROM debit_request(1, 'k', 100); }
step l_commit { COMMIT; }

session oracle
step total { TABLE total; }

permutation w_begin w_debit l_lock l_begin l_debit(*) l_reset w_commit l_again l_commit total
permutation w_begin w_debit l_statement l_debit(*) l_reset w_commit l_again total
permutation w_begin w_consume l_lock l_begin l_consume(*) l_reset w_commit l_consume l_commit total
permutation w_begin w_debit l_lock l_plain(*) l_reset w_commit l_again total
