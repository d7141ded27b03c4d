# Two sessions use the same key, and the first commits. The loser waits. At READ COMMITTED, it then replays the first
# response. At higher levels, it gets 40001, and its retry replays. The debit is applied once.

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
    -- Above READ COMMITTED, a key whose deleted record is still in the index would be inserted with SQL.
    TRUNCATE account, request_result, processed_message;
}

session winner
step w_rc { BEGIN ISOLATION LEVEL READ COMMITTED; }
step w_rr { BEGIN ISOLATION LEVEL REPEATABLE READ; }
step w_ser { BEGIN ISOLATION LEVEL SERIALIZABLE; }
step w_call { SELECT debit_once(1, 'k', 100); }
step w_commit { COMMIT; }

session loser
step l_rc { BEGIN ISOLATION LEVEL READ COMMITTED; }
step l_rr { BEGIN ISOLATION LEVEL REPEATABLE READ; }
step l_ser { BEGIN ISOLATION LEVEL SERIALIZABLE; }
step l_snapshot { SELECT count(*) FROM account; }
step l_call { SELECT debit_once(1, 'k', 100); }
step l_again { SELECT replayed, response FROM debit_request(1, 'k', 100); }
step l_commit { COMMIT; }
step l_rollback { ROLLBACK; }

session oracle
step total { TABLE total; }

# The loser calls while the winner's transaction is open.
permutation w_rc w_call l_rc l_call w_commit l_again l_commit total
permutation w_rc w_call l_rc l_call w_commit l_commit l_again total
permutation w_rr w_call l_rr l_call w_commit l_rollback l_rr l_again l_commit total
permutation w_ser w_call l_ser l_call w_commit l_rollback l_ser l_again l_commit total

# The loser begins before the winner commits, and calls afterward. It gets 40001 only if it holds an older snapshot.
permutation l_rc l_snapshot w_rc w_call w_commit l_again l_commit total
permutation l_rr l_snapshot w_rr w_call w_commit l_call l_rollback l_rr l_again l_commit total
permutation l_ser l_snapshot w_ser w_call w_commit l_call l_rollback l_ser l_again l_commit total
permutation l_rr w_rr w_call w_commit l_again l_commit total
permutation l_ser w_ser w_call w_commit l_again l_commit total

# With different isolation levels, only the loser's level matters.
permutation w_ser w_call l_rc l_call w_commit l_again l_commit total
permutation w_rc w_call l_rr l_call w_commit l_rollback l_rr l_again l_commit total
