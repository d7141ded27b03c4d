# Two transactions use the same two keys in opposite orders, and deadlock. The victim gets 40P01 and stores nothing. Its
# retry replays the winner's responses.

setup
{
    INSERT INTO account VALUES (1, 1000), (2, 1000);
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
setup { SET deadlock_timeout = '100s'; BEGIN; }
step a_x { SELECT debit_once(1, 'x', 10); }
step a_y { SELECT debit_once(2, 'y', 10); }
step a_commit { COMMIT; }

session two
setup { SET deadlock_timeout = '10ms'; BEGIN; }
step b_y { SELECT debit_once(2, 'y', 10); }
step b_x { SELECT debit_once(1, 'x', 10); }
step b_rollback { ROLLBACK; }
step b_begin { BEGIN; }
step b_commit { COMMIT; }

session oracle
step total { TABLE total; }

permutation a_x b_y a_y(b_x) b_x(*) a_commit b_rollback total b_begin b_y b_x b_commit total
