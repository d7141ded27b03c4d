# abandon_request() waits for the transaction that holds the key. It returns the result if that commits. Otherwise it
# abandons the key, and a late original request is rejected. Covers every isolation level, and debits.

setup
{
    INSERT INTO account VALUES (1, 1000);
    CREATE TABLE payment (amount int);
    CREATE FUNCTION pay(request jsonb) RETURNS jsonb LANGUAGE plpgsql AS $$
    BEGIN
        INSERT INTO payment VALUES ((request ->> 'amount')::int);
        RETURN jsonb_build_object('paid', (SELECT count(*) FROM payment), 'amount', request -> 'amount');
    END $$;
    CREATE FUNCTION told(statement text) RETURNS text LANGUAGE plpgsql AS $$
    DECLARE
        answer record;
        reason text;
    BEGIN
        EXECUTE format('SELECT state, replayed, response FROM (%s) AS o', statement) INTO answer;
        RETURN coalesce(concat_ws(' ', answer.state, answer.replayed, answer.response), '');
    EXCEPTION WHEN OTHERS OR query_canceled THEN
        GET STACKED DIAGNOSTICS reason = CONSTRAINT_NAME;
        RETURN concat_ws(' ', SQLSTATE, reason);
    END $$;
    CREATE VIEW total AS
        SELECT (SELECT count(*) FROM payment) AS payments, (SELECT count(*) FROM idempotency_record) AS records,
               (SELECT string_agg(concat_ws(' ', request_key, state), ', ' ORDER BY scope, operation, request_key) FROM idempotency_record) AS states;
}
teardown
{
    DROP VIEW total;
    DROP FUNCTION told, pay;
    DROP TABLE payment;
    DELETE FROM request_result;
    DELETE FROM account;
    DELETE FROM idempotency_record;
    DELETE FROM operation_contract;
}

session owner
step w_rc { BEGIN ISOLATION LEVEL READ COMMITTED; }
step w_ser { BEGIN ISOLATION LEVEL SERIALIZABLE; }
step w_run { SELECT told($$SELECT * FROM run_once('s', 'pay:v1', 'k', jsonb_build_object('amount', 1), 'pay(jsonb)')$$); }
step w_reserve { SELECT told($$SELECT * FROM reserve_request('s', 'pay:v1', 'k', jsonb_build_object('amount', 1))$$); }
step w_complete { SELECT state, response FROM complete_request(jsonb_build_object('by', 'owner')); }
step w_debit { SELECT told($$SELECT * FROM debit_request(1, 'k', 100)$$); }
step w_commit { COMMIT; }
step w_rollback { ROLLBACK; }

session asker
step a_rc { BEGIN ISOLATION LEVEL READ COMMITTED; }
step a_rr { BEGIN ISOLATION LEVEL REPEATABLE READ; }
step a_ser { BEGIN ISOLATION LEVEL SERIALIZABLE; }
step a_abandon { SELECT state, replayed, response FROM abandon_request('s', 'pay:v1', 'k'); }
step a_debit { SELECT state, replayed, response FROM abandon_request('1', 'debit:v1', 'k'); }
step a_commit { COMMIT; }
step a_rollback { ROLLBACK; }

session second
step s_abandon { SELECT state, replayed, response FROM abandon_request('s', 'pay:v1', 'k'); }

session oracle
step total { TABLE total; }
step debits { SELECT balance, (SELECT count(*) FROM request_result) AS requests FROM account; }

# The holder commits, so abandon_request() returns its result. Above READ COMMITTED, that takes a retry.
permutation w_rc w_run a_abandon w_commit total
permutation w_rc w_reserve a_abandon w_complete w_commit total
permutation w_ser w_run a_rc a_abandon w_commit a_commit total
permutation w_rc w_run a_rr a_abandon w_commit a_rollback a_abandon total
permutation w_rc w_run a_ser a_abandon w_commit a_rollback a_abandon total
permutation w_rc w_debit a_debit w_commit debits
# The holder rolls back or fails to commit, so the key is abandoned, and the holder's retry is rejected.
permutation w_rc w_run a_abandon w_rollback w_run total
permutation w_rc w_reserve a_rr a_abandon w_rollback a_commit w_rc w_reserve w_commit total
permutation w_rc w_reserve a_abandon w_commit w_run total
permutation w_rc w_debit a_debit w_rollback w_debit debits
# The original request arrives during the abandonment, and waits. It executes only if the abandonment rolls back.
permutation a_rc a_abandon w_rc w_run a_commit w_commit total
permutation a_rc a_abandon w_rc w_run a_rollback w_commit total
permutation a_rc a_abandon w_ser w_run a_commit w_rollback w_run total
permutation a_rc a_debit w_rc w_debit a_commit w_commit debits
permutation a_rc a_debit w_rc w_debit a_rollback w_commit debits
# Two sessions abandon the same key. The second waits, and both return abandoned.
permutation a_rc a_abandon s_abandon a_commit total
permutation a_rc a_abandon s_abandon a_rollback total
