# A second session delivers the same message with another amount while the winner's transaction is open, and waits. If
# the winner commits, it gets a mismatch (22023). If the winner rolls back, it executes. Above READ COMMITTED, the
# winner's commit causes 40001, and the retried transaction gets the mismatch.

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
step w_commit { COMMIT; }
step w_rollback { ROLLBACK; }
step w_again {
    SELECT consume_once('s', '00000000-0000-0000-0000-000000000001', 1, 50) IS NULL AS redelivery;
}

session loser
step l_rc { BEGIN ISOLATION LEVEL READ COMMITTED; }
step l_rr { BEGIN ISOLATION LEVEL REPEATABLE READ; }
step l_ser { BEGIN ISOLATION LEVEL SERIALIZABLE; }
step l_other { SELECT consume_once('s', '00000000-0000-0000-0000-000000000001', 1, 51) AS balance; }
step l_commit { COMMIT; }
step l_rollback { ROLLBACK; }

session oracle
step total { TABLE total; }

permutation w_rc w_call l_rc l_other w_commit l_rollback w_again total
permutation w_rr w_call l_rr l_other w_commit l_rollback l_rr l_other l_rollback w_again total
permutation w_ser w_call l_ser l_other w_commit l_rollback l_ser l_other l_rollback w_again total

permutation w_rc w_call l_rc l_other w_rollback l_commit w_again total
permutation w_rr w_call l_rr l_other w_rollback l_commit w_again total
permutation w_ser w_call l_ser l_other w_rollback l_commit w_again total
