# Two sessions call with the same key, at every isolation level. The effect commits once: the loser replays the winner's
# response, or executes if the winner rolls back or fails.

setup
{
    CREATE TABLE payment (amount int);
    CREATE FUNCTION pay(request jsonb) RETURNS jsonb LANGUAGE plpgsql AS $$
    BEGIN
        INSERT INTO payment VALUES ((request ->> 'amount')::int);
        RETURN jsonb_build_object('paid', (SELECT count(*) FROM payment), 'amount', request -> 'amount');
    END $$;
    CREATE FUNCTION count_payments(jsonb) RETURNS jsonb STABLE RETURN (SELECT to_jsonb(count(*)) FROM payment);
    CREATE TYPE tally AS ENUM ('payments');
    CREATE FUNCTION tally_json(tally) RETURNS json STABLE RETURN count_payments(NULL)::json;
    CREATE CAST (tally AS json) WITH FUNCTION tally_json;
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
    DROP CAST (tally AS json);
    DROP FUNCTION tally_json;
    DROP TYPE tally;
    DROP FUNCTION told, pay, count_payments;
    DROP TABLE payment;
    -- Above READ COMMITTED, a key whose deleted record is still in the index would be inserted with SQL.
    TRUNCATE idempotency_record;
    DELETE FROM operation_contract;
}

session winner
step w_rc { BEGIN ISOLATION LEVEL READ COMMITTED; }
step w_rr { BEGIN ISOLATION LEVEL REPEATABLE READ; }
step w_ser { BEGIN ISOLATION LEVEL SERIALIZABLE; }
step w_call { SELECT state, replayed, response FROM run_once('s', 'pay:v1', 'k', jsonb_build_object('amount', 1), 'pay(jsonb)'); }
step w_fail { SELECT 1 / 0; }
step w_commit { COMMIT; }
step w_rollback { ROLLBACK; }

session loser
step l_rc { BEGIN ISOLATION LEVEL READ COMMITTED; }
step l_rr { BEGIN ISOLATION LEVEL REPEATABLE READ; }
step l_ser { BEGIN ISOLATION LEVEL SERIALIZABLE; }
step l_look { SELECT count(*) FROM payment; }
step l_call { SELECT state, replayed, response FROM run_once('s', 'pay:v1', 'k', jsonb_build_object('amount', 1), 'pay(jsonb)'); }
step l_other { SELECT state, replayed, response FROM run_once('s', 'pay:v1', 'k', jsonb_build_object('amount', 2), 'pay(jsonb)'); }
step l_sql { SELECT state, replayed, response FROM run_sql_once('s', 'pay:v1', 'k', jsonb_build_object('amount', 1), 'SELECT pay($1)'); }
step l_free { SELECT state, replayed, response FROM run_once('s', 'pay:v1', 'free', jsonb_build_object('amount', 1), 'pay(jsonb)'); }
step l_count { SELECT response FROM run_once('s', 'count:v1', 'k', '1', 'count_payments(jsonb)'); }
step l_cast { SELECT response FROM run_sql_once('s', 'cast:v1', 'k', '1', $$SELECT 'payments'::tally$$); }
step l_commit { COMMIT; }

session oracle
step total { TABLE total; }

# The winner commits while the loser waits. The loser replays, after a retry if it is above READ COMMITTED.
permutation w_rc w_call l_rc l_call w_commit l_commit l_call total
permutation w_rr w_call l_rc l_call w_commit l_commit total
permutation w_ser w_call l_rc l_sql w_commit l_commit total
permutation w_rc w_call l_rr l_call w_commit l_commit l_call total
permutation w_rc w_call l_ser l_call w_commit l_commit l_call total
permutation w_ser w_call l_ser l_call w_commit l_commit l_call total
permutation w_rc w_call l_call w_commit total
# The winner commits before the loser calls. The loser must retry only if it holds an older snapshot.
permutation l_rr l_look w_rc w_call w_commit l_call l_commit l_call total
permutation l_ser l_look w_ser w_call w_commit l_call l_commit l_call total
permutation l_rc l_look w_rc w_call w_commit l_call l_commit total
permutation w_rc w_call w_commit l_rr l_call l_commit total
# The winner rolls back, or its transaction fails: the loser executes, at every level.
permutation w_rc w_call l_rc l_call w_rollback l_commit l_call total
permutation w_rr w_call l_rr l_call w_rollback l_commit l_call total
permutation w_ser w_call l_ser l_call w_rollback l_commit l_call total
permutation w_rc w_call l_rc l_call w_fail l_commit w_commit total
permutation w_rc w_call l_sql w_rollback total
# A loser with a different request gets a mismatch if the winner commits, and executes if it rolls back.
permutation w_rc w_call l_rc l_other w_commit l_commit total
permutation w_rc w_call l_rc l_other w_rollback l_commit l_call total
# A call with another key does not wait.
permutation w_rc w_call l_free w_commit total
# A STABLE effect, or a STABLE cast of its result, takes no snapshot of its own. It gets that of a new statement.
permutation l_rc l_look w_call l_count l_cast l_commit
permutation l_rr l_look w_call l_count l_cast l_commit
