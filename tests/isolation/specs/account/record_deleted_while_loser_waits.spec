# The winner's record is deleted before the loser looks it up. The loser starts again and executes, rather than return
# NULL or a "no data found" error.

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
}
teardown
{
    DROP VIEW total;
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
step w_delete { DELETE FROM request_result; }
step w_delete_message { DELETE FROM processed_message; }
step w_commit { COMMIT; }

session loser
step l_begin { BEGIN; }
step l_debit { SELECT replayed, response FROM debit_request(1, 'k', 100); }
step l_consume {
    SELECT consume_once('s', '00000000-0000-0000-0000-000000000001', 1, 50) AS balance;
}
step l_commit { COMMIT; }

session oracle
step total { TABLE total; }

# The transaction that the loser waits for creates the record and deletes it.
permutation w_begin w_debit l_begin l_debit w_delete w_commit l_commit total
permutation w_begin w_debit w_delete l_begin l_debit w_commit l_commit total
permutation w_begin w_consume l_begin l_consume w_delete_message w_commit l_commit total

# That transaction deletes the record and calls again, so the loser replays the second response.
permutation w_begin w_debit l_begin l_debit w_delete w_debit w_commit l_commit total

# The record is committed and deleted before the loser calls.
permutation w_debit w_delete l_debit total
permutation w_consume w_delete_message l_consume total
