# Two sessions change one account with different keys, and no update is lost. At READ COMMITTED, the second continues
# from the balance that the first left. At higher levels, it gets 40001 if the first commits, and its retry executes.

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

session one
step a_rc { BEGIN ISOLATION LEVEL READ COMMITTED; }
step a_rr { BEGIN ISOLATION LEVEL REPEATABLE READ; }
step a_ser { BEGIN ISOLATION LEVEL SERIALIZABLE; }
step a_debit { SELECT debit_once(1, 'k1', 100); }
step a_consume {
    SELECT consume_once('s', '00000000-0000-0000-0000-000000000001', 1, 50) AS balance;
}
step a_commit { COMMIT; }
step a_rollback { ROLLBACK; }

session two
step b_rc { BEGIN ISOLATION LEVEL READ COMMITTED; }
step b_rr { BEGIN ISOLATION LEVEL REPEATABLE READ; }
step b_ser { BEGIN ISOLATION LEVEL SERIALIZABLE; }
step b_debit { SELECT debit_once(1, 'k2', 10); }
step b_consume {
    SELECT consume_once('s', '00000000-0000-0000-0000-000000000002', 1, 5) AS balance;
}
step b_commit { COMMIT; }
step b_rollback { ROLLBACK; }

session oracle
step total { TABLE total; }
step retry { SELECT debit_once(1, 'k2', 10); }

# The stored response has the balance after the wait, so a retry returns what the call returned.
permutation a_rc a_debit b_rc b_debit a_commit b_commit total retry
permutation a_rc a_debit b_rc b_debit a_rollback b_commit total
permutation a_rc a_consume b_rc b_consume a_commit b_commit total
permutation a_rc a_consume b_rc b_consume a_rollback b_commit total
permutation a_rc a_debit b_rc b_consume a_commit b_commit total
permutation a_rc a_consume b_rc b_debit a_rollback b_commit total

permutation a_rr a_debit b_rr b_debit a_commit b_rollback b_rr b_debit b_commit total
permutation a_rr a_debit b_rr b_debit a_rollback b_commit total
permutation a_rr a_consume b_rr b_consume a_commit b_rollback b_rr b_consume b_commit total
permutation a_rr a_consume b_rr b_debit a_rollback b_commit total

permutation a_ser a_debit b_ser b_debit a_commit b_rollback b_ser b_debit b_commit total
permutation a_ser a_debit b_ser b_debit a_rollback b_commit total
permutation a_ser a_consume b_ser b_consume a_commit b_rollback b_ser b_consume b_commit total
permutation a_ser a_consume b_ser b_debit a_rollback b_commit total
