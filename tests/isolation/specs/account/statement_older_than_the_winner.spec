# The loser's statement takes its snapshot before the winner runs, and pauses at a gate. The call must use a new
# snapshot, so that it replays the winner's record and sees the current balance.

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
    CREATE TABLE gate (id int);
    INSERT INTO gate VALUES (1);
}
teardown
{
    DROP VIEW total;
    DROP TABLE gate;
    DELETE FROM request_result;
    DELETE FROM processed_message;
    DELETE FROM account;
}

session winner
step g_close { SELECT pg_advisory_lock(4711); }
step g_open { SELECT pg_advisory_unlock(4711); }
step w_debit { SELECT debit_once(1, 'k', 100); }
step w_debit_all { SELECT debit_once(1, 'all', 1000); }
step w_consume {
    SELECT consume_once('s', '00000000-0000-0000-0000-000000000001', 1, 50) AS balance;
}
step w_begin { BEGIN; }
step w_lock { SELECT id FROM gate FOR UPDATE; }
step w_commit { COMMIT; }

session loser
step l_begin { BEGIN; }
step l_debit {
    WITH gate AS MATERIALIZED (SELECT pg_advisory_xact_lock(4711))
    SELECT debit_once(1, 'k', 100) FROM gate;
}
step l_request {
    WITH gate AS MATERIALIZED (SELECT pg_advisory_xact_lock(4711))
    SELECT r.replayed, r.response FROM gate, LATERAL debit_request(1, 'k', 100) AS r;
}
step l_consume {
    WITH gate AS MATERIALIZED (SELECT pg_advisory_xact_lock(4711))
    SELECT consume_once('s', '00000000-0000-0000-0000-000000000001', 1, 50) IS NULL
       AS redelivery FROM gate;
}
step l_row {
    SELECT debit_once(1, 'k', 100) FROM (SELECT id FROM gate WHERE id = 1 FOR UPDATE) AS gate;
}
step l_commit { COMMIT; }

session oracle
step total { TABLE total; }

# The gate is an advisory lock.
permutation g_close l_begin l_debit w_debit g_open l_commit total
permutation g_close l_begin l_request w_debit g_open l_commit total
permutation g_close l_begin l_consume w_consume g_open l_commit total
# The winner spends or raises the balance with another key, and the loser's debit sees that.
permutation g_close l_debit w_debit_all g_open total
permutation g_close l_debit w_consume g_open total
# The gate is a row lock that the winner's transaction holds.
permutation w_begin w_lock l_begin l_row w_debit w_commit l_commit total
permutation w_begin w_lock w_debit l_begin l_row w_commit l_commit total
