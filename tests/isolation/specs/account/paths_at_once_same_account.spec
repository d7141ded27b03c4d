# Two sessions, one on each access path, change the same account with different keys. In either order, the second uses
# the balance that the first leaves when it commits or rolls back.

setup
{
    INSERT INTO account VALUES (1, 100), (2, 100);
    CREATE FUNCTION told(statement text) RETURNS text LANGUAGE plpgsql AS $$
    DECLARE result text; reason text;
    BEGIN
        EXECUTE statement INTO result;
        RETURN concat_ws(' ', coalesce(result, 'nothing'), idempotency_last_table_access());
    EXCEPTION WHEN OTHERS THEN
        GET STACKED DIAGNOSTICS reason = CONSTRAINT_NAME;
        RETURN concat_ws(' ', SQLSTATE, reason);
    END $$;
    CREATE VIEW total AS
        SELECT account_id, balance, (SELECT string_agg(concat_ws(' ', request_key, response ->> 'balance'), ', ' ORDER BY request_key)
                  FROM request_result AS r WHERE r.account_id = a.account_id) AS requests,
               (SELECT count(*) FROM processed_message AS m WHERE m.account_id = a.account_id) AS messages
          FROM account AS a ORDER BY account_id;
}
teardown
{
    DROP VIEW total;
    DROP FUNCTION told;
    DELETE FROM request_result;
    DELETE FROM processed_message;
    DELETE FROM account;
}

session direct
setup { SET idempotency.table_access = 'auto'; }
step d_begin { BEGIN; }
step d_debit { SELECT told($$SELECT debit_once(1, 'd', 70)$$); }
step d_small { SELECT told($$SELECT debit_once(1, 'd small', 1)$$); }
step d_consume { SELECT told($$SELECT consume_once('d', '00000000-0000-0000-0000-000000000001', 1, 50)$$); }
step d_two { SELECT told($$SELECT debit_once(2, 'd', 10)$$); }
step d_savepoint { SAVEPOINT s; }
step d_back { ROLLBACK TO s; }
step d_commit { COMMIT; }
step d_rollback { ROLLBACK; }

session spi
setup { SET idempotency.table_access = 'spi'; }
step s_begin { BEGIN; }
step s_debit { SELECT told($$SELECT debit_once(1, 's', 70)$$); }
step s_small { SELECT told($$SELECT debit_once(1, 's small', 1)$$); }
step s_consume { SELECT told($$SELECT consume_once('s', '00000000-0000-0000-0000-000000000001', 1, 50)$$); }
step s_savepoint { SAVEPOINT s; }
step s_back { ROLLBACK TO s; }
step s_commit { COMMIT; }
step s_rollback { ROLLBACK; }

session oracle
step total { TABLE total; }

# The balance covers both debits.
permutation d_begin d_debit s_begin s_small d_commit s_commit total
permutation s_begin s_debit d_begin d_small s_commit d_commit total
permutation d_begin d_debit s_begin s_small d_rollback s_commit total
permutation s_begin s_debit d_begin d_small s_rollback d_commit total
# The balance covers the second debit only if the first rolls back.
permutation d_begin d_debit s_debit d_commit total
permutation s_begin s_debit d_debit s_commit total
permutation d_begin d_debit s_debit d_rollback total
permutation s_begin s_debit d_debit s_rollback total
# A debit that the committed balance covers waits for a concurrent credit. One that needs the credit fails without
# waiting, and succeeds after the credit commits.
permutation d_begin d_consume s_debit d_commit s_debit total
permutation s_debit s_begin s_consume d_debit s_commit d_debit total
permutation s_debit s_begin s_consume d_debit s_rollback total
# Two concurrent credits are both applied.
permutation d_begin d_consume s_consume d_commit total
permutation s_begin s_consume d_consume s_commit total
# The first session rolls back to a savepoint, so the second debit succeeds once that transaction ends.
permutation d_begin d_savepoint d_debit s_debit d_back d_commit total
permutation s_begin s_savepoint s_debit d_debit s_back s_commit total
# The sessions first debit different accounts without waiting, and then the same one.
permutation d_begin s_begin d_two s_small d_small s_commit d_commit total
