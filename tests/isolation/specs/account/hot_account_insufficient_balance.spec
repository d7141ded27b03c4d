# The balance covers only one of two concurrent debits. The second fails if the first commits, and succeeds if it rolls
# back. A failed debit stores nothing.

setup
{
    INSERT INTO account VALUES (1, 150);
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
step a_begin { BEGIN; }
step a_debit { SELECT debit_once(1, 'k1', 100); }
step a_consume {
    SELECT consume_once('s', '00000000-0000-0000-0000-000000000001', 1, 50) AS balance;
}
step a_commit { COMMIT; }
step a_rollback { ROLLBACK; }

session two
step b_begin { BEGIN; }
step b_debit { SELECT debit_once(1, 'k2', 100); }
step b_large { SELECT debit_once(1, 'k2', 200); }
step b_commit { COMMIT; }

session oracle
step total { TABLE total; }

permutation a_begin a_debit b_begin b_debit a_commit b_commit total
permutation a_begin a_debit b_begin b_debit a_rollback b_commit total
permutation a_begin a_debit b_debit a_commit b_debit total
permutation a_begin a_consume b_begin b_debit a_commit b_commit total
permutation a_begin a_consume a_commit b_begin b_large b_commit total
