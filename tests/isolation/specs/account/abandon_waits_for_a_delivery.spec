# abandon_request() on consume:v1 waits, up to its timeout, for a transaction that is applying the message, and then
# reports the result. find_request() does not wait.

setup { INSERT INTO account VALUES (1, 1000); }
setup
{
    CREATE FUNCTION told(statement text) RETURNS text LANGUAGE plpgsql AS $$
    DECLARE
        answer record;
        reason text;
    BEGIN
        EXECUTE format('SELECT state, replayed FROM (%s) AS o', statement) INTO answer;
        RETURN coalesce(concat_ws(' ', answer.state, answer.replayed), '');
    EXCEPTION WHEN OTHERS OR query_canceled THEN
        GET STACKED DIAGNOSTICS reason = CONSTRAINT_NAME;
        RETURN concat_ws(' ', SQLSTATE, reason);
    END $$;
}
teardown
{
    DROP FUNCTION told;
    DELETE FROM processed_message;
    DELETE FROM account;
}

session consumer
step c_begin { BEGIN; }
step c_consume { SELECT consume_once('s', md5('m')::uuid, 1, 5); }
step c_commit { COMMIT; }
step c_rollback { ROLLBACK; }

session asker
step a_find { SELECT told($$SELECT * FROM find_request('s', 'consume:v1', md5('m')::uuid::text)$$); }
step a_abandon { SELECT told($$SELECT * FROM abandon_request('s', 'consume:v1', md5('m')::uuid::text)$$); }
step a_now { SELECT told($$SELECT * FROM abandon_request('s', 'consume:v1', md5('m')::uuid::text, '0')$$); }
step a_rr { BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1 AS snapshot; }
step a_commit { COMMIT; }

permutation c_begin c_consume a_find a_abandon c_commit a_find
permutation c_begin c_consume a_abandon c_rollback a_find c_consume a_abandon
permutation c_begin c_consume a_now c_commit a_now
# If the caller's snapshot predates the delivery, the call fails with 40001, and succeeds in a new transaction.
permutation a_rr c_begin c_consume a_abandon c_commit a_commit a_abandon
permutation a_rr c_consume a_now a_commit a_now
