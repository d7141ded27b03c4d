# Two sessions deliver the same message, and the first rolls back or fails. The waiting loser then
# executes, at every isolation level.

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
step w_rc { BEGIN ISOLATION LEVEL READ COMMITTED; }
step w_rr { BEGIN ISOLATION LEVEL REPEATABLE READ; }
step w_ser { BEGIN ISOLATION LEVEL SERIALIZABLE; }
step w_call { SELECT consume_once('s', '00000000-0000-0000-0000-000000000001', 1, 50) AS balance; }
step w_fail { SELECT 1 / 0; }
step w_commit { COMMIT; }
step w_rollback { ROLLBACK; }

session loser
step l_rc { BEGIN ISOLATION LEVEL READ COMMITTED; }
step l_rr { BEGIN ISOLATION LEVEL REPEATABLE READ; }
step l_ser { BEGIN ISOLATION LEVEL SERIALIZABLE; }
step l_call { SELECT consume_once('s', '00000000-0000-0000-0000-000000000001', 1, 50) AS balance; }
step l_again {
    SELECT consume_once('s', '00000000-0000-0000-0000-000000000001', 1, 50) IS NULL AS redelivery;
}
step l_commit { COMMIT; }

session oracle
step total { TABLE total; }

permutation w_rc w_call l_rc l_call w_rollback l_again l_commit l_again total
permutation w_rr w_call l_rr l_call w_rollback l_again l_commit l_again total
permutation w_ser w_call l_ser l_call w_rollback l_again l_commit l_again total

# An error in the winner's transaction frees the message immediately, before the client ends the transaction.
permutation w_rc w_call l_rc l_call w_fail l_again l_commit w_commit total
permutation w_rr w_call l_rr l_call w_fail l_again l_commit w_commit total
permutation w_ser w_call l_ser l_call w_fail l_again l_commit w_commit total

# The winner rolls back before the loser calls. Its own later retry is a redelivery.
permutation w_rc w_call w_rollback l_rc l_call l_commit w_rc w_call w_commit total
permutation w_ser w_call w_rollback l_ser l_call l_commit w_ser w_call w_commit total
