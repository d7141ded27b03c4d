# Two transactions lock accounts 1 and 2 in opposite orders. The deadlock victim gets 40P01 and leaves
# no record, and its retry succeeds.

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

# Session two has the shorter deadlock_timeout, so it is always the victim.
session one
setup { SET deadlock_timeout = '100s'; BEGIN; }
step a_debit_1 { SELECT debit_once(1, 'a1', 10); }
step a_debit_2 { SELECT debit_once(2, 'a2', 10); }
step a_consume_2 {
    SELECT consume_once('s', '00000000-0000-0000-0000-00000000000a', 2, 10) AS balance;
}
step a_commit { COMMIT; }

session two
setup { SET deadlock_timeout = '10ms'; BEGIN; }
step b_debit_2 { SELECT debit_once(2, 'b2', 20); }
step b_consume_2 {
    SELECT consume_once('s', '00000000-0000-0000-0000-00000000000b', 2, 20) AS balance;
}
step b_debit_1 { SELECT debit_once(1, 'b1', 20); }
step b_consume_1 {
    SELECT consume_once('s', '00000000-0000-0000-0000-00000000000c', 1, 20) AS balance;
}
step b_rollback { ROLLBACK; }
step b_begin { BEGIN; }
step b_commit { COMMIT; }

session oracle
step total { TABLE total; }

# Two debits against two debits.
permutation a_debit_1 b_debit_2 a_debit_2(b_debit_1) b_debit_1(*) a_commit b_rollback total b_begin
    b_debit_2 b_debit_1 b_commit total
# A debit and a credit against a credit and a debit.
permutation a_debit_1 b_consume_2 a_consume_2(b_debit_1) b_debit_1(*) a_commit b_rollback total
    b_begin b_consume_2 b_debit_1 b_commit total
# Debits against credits.
permutation a_debit_1 b_consume_2 a_debit_2(b_consume_1) b_consume_1(*) a_commit b_rollback total
    b_begin b_consume_2 b_consume_1 b_commit total
