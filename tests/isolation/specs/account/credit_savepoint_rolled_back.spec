# Rolling back to a savepoint before a call frees the message immediately, so a waiter executes while the holder's
# transaction is still open. Releasing the savepoint, or rolling back to a later one, does not.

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

session holder
step h_rc { BEGIN ISOLATION LEVEL READ COMMITTED; }
step h_rr { BEGIN ISOLATION LEVEL REPEATABLE READ; }
step h_ser { BEGIN ISOLATION LEVEL SERIALIZABLE; }
step h_save { SAVEPOINT s; }
step h_call { SELECT consume_once('s', '00000000-0000-0000-0000-000000000001', 1, 50) AS balance; }
step h_to { ROLLBACK TO s; }
step h_release { RELEASE s; }
step h_commit { COMMIT; }
step h_rollback { ROLLBACK; }

session waiter
step w_rc { BEGIN ISOLATION LEVEL READ COMMITTED; }
step w_rr { BEGIN ISOLATION LEVEL REPEATABLE READ; }
step w_ser { BEGIN ISOLATION LEVEL SERIALIZABLE; }
step w_save { SAVEPOINT s; }
step w_call { SELECT consume_once('s', '00000000-0000-0000-0000-000000000001', 1, 50) AS balance; }
step w_again {
    SELECT consume_once('s', '00000000-0000-0000-0000-000000000001', 1, 50) IS NULL AS redelivery;
}
step w_to { ROLLBACK TO s; }
step w_commit { COMMIT; }

session oracle
step total { TABLE total; }

# The holder rolls back to the savepoint, and the waiter executes before the holder's transaction ends.
permutation h_rc h_save h_call w_rc w_call h_to w_commit h_commit total
permutation h_rr h_save h_call w_rr w_call h_to w_commit h_commit total
permutation h_ser h_save h_call w_ser w_call h_to h_rollback w_commit total

# The holder then calls again, and waits for the former waiter.
permutation h_rc h_save h_call w_rc w_call h_to h_call w_commit h_commit total

# Nobody is waiting at the rollback. Whichever session calls next executes.
permutation h_rc h_save h_call h_to h_call w_rc w_call h_commit w_commit total
permutation h_rc h_save h_call h_to h_commit w_rc w_call w_commit total

# The savepoint is released, so the waiter waits until the transaction ends.
permutation h_rc h_save h_call w_rc w_call h_release h_commit w_commit total
permutation h_rc h_save h_call w_rc w_call h_release h_rollback w_commit total

# The savepoint follows the call, so rolling back to it keeps the record.
permutation h_rc h_call h_save w_rc w_call h_to h_commit w_commit total
permutation h_rc h_call h_save h_call h_to w_rc w_call h_commit w_again w_commit total

# The waiter rolls back to its own savepoint. After executing, it can execute again. After 40001, it fails again until
# it starts a new transaction.
permutation h_rc h_call w_rc w_save w_call h_rollback w_to w_again w_commit h_rc h_call h_commit
    total
permutation h_rc h_call w_rr w_save w_call h_commit w_to w_call w_commit w_again total
