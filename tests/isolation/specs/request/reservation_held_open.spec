# One session holds a reservation while another wants the key. The holder completes, refuses, rolls back or fails to
# commit. The other session waits indefinitely, for a limited time, or not at all.

setup
{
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
    DELETE FROM idempotency_record;
    DELETE FROM operation_contract;
}

session holder
step h_begin { BEGIN; }
step h_reserve { SELECT state FROM reserve_request('s', 'pay:v1', 'k', jsonb_build_object('amount', 1)); }
step h_savepoint { SAVEPOINT a; }
step h_back { ROLLBACK TO a; }
step h_complete { SELECT state, response FROM complete_request(jsonb_build_object('by', 'holder')); }
step h_refuse { SELECT state, response FROM refuse_request('s', 'pay:v1', 'k', jsonb_build_object('no', 'funds')); }
step h_commit { COMMIT; }
step h_rollback { ROLLBACK; }

session other
step o_begin { BEGIN; }
step o_rr { BEGIN ISOLATION LEVEL REPEATABLE READ; }
step o_reserve { SELECT state, replayed, response FROM reserve_request('s', 'pay:v1', 'k', jsonb_build_object('amount', 1)); }
step o_now { SELECT told($$SELECT * FROM reserve_request('s', 'pay:v1', 'k', jsonb_build_object('amount', 1), '0')$$); }
step o_soon { SELECT told($$SELECT * FROM reserve_request('s', 'pay:v1', 'k', jsonb_build_object('amount', 1), '20 milliseconds')$$); }
step o_patient { SELECT state, replayed, response FROM reserve_request('s', 'pay:v1', 'k', jsonb_build_object('amount', 1), '1 hour'); }
step o_run_now { SELECT told($$SELECT * FROM run_once('s', 'pay:v1', 'k', jsonb_build_object('amount', 1), 'pay(jsonb)', 200, '0')$$); }
step o_sql_soon { SELECT told($$SELECT * FROM run_sql_once('s', 'pay:v1', 'k', jsonb_build_object('amount', 1), 'SELECT pay($1)', 200, '20 milliseconds')$$); }
step o_abandon_now { SELECT told($$SELECT * FROM abandon_request('s', 'pay:v1', 'k', '0')$$); }
step o_mismatch_now { SELECT told($$SELECT * FROM reserve_request('s', 'pay:v1', 'k', jsonb_build_object('amount', 2), '0')$$); }
step o_other_key_now { SELECT told($$SELECT * FROM run_once('s', 'pay:v1', 'k2', jsonb_build_object('amount', 1), 'pay(jsonb)', 200, '0')$$); }
step o_setting { SET idempotency.wait_timeout = 0; }
step o_reset { RESET idempotency.wait_timeout; }
step o_told { SELECT told($$SELECT * FROM reserve_request('s', 'pay:v1', 'k', jsonb_build_object('amount', 1))$$); }
step o_complete { SELECT state, response FROM complete_request(jsonb_build_object('by', 'other')); }
step o_commit { COMMIT; }
step o_rollback { ROLLBACK; }

session third
step t_now { SELECT told($$SELECT * FROM run_once('s', 'pay:v1', 'k', jsonb_build_object('amount', 1), 'pay(jsonb)', 200, '0')$$); }

session oracle
step total { TABLE total; }

# The waiter replays a completion or refusal, and acquires the key after a rollback.
permutation h_begin h_reserve o_begin o_reserve h_complete h_commit o_commit total
permutation h_begin h_reserve o_begin o_reserve h_refuse h_commit o_commit total
permutation h_begin h_reserve o_begin o_reserve h_rollback o_complete o_commit total
permutation h_begin h_savepoint h_reserve o_begin o_reserve h_back o_complete h_commit o_commit total
# The holder commits without finishing. Its commit fails, and the waiter acquires the key.
permutation h_begin h_reserve o_begin o_reserve h_commit o_complete o_commit total
# At REPEATABLE READ, the waiter must retry its transaction if the holder commits, and acquires the key
# if it rolls back.
permutation h_begin h_reserve o_rr o_reserve h_complete h_commit o_rollback o_reserve total
permutation h_begin h_reserve o_rr o_reserve h_rollback o_complete o_commit total
# With no wait or a short timeout, calls fail with 55P03 and leave nothing behind. With a long one, they
# wait for the holder.
permutation h_begin h_reserve o_now o_soon(*) o_run_now o_sql_soon(*) o_abandon_now o_mismatch_now o_other_key_now h_complete h_commit o_now o_run_now o_mismatch_now o_abandon_now total
permutation h_begin h_reserve o_begin o_now o_soon(*) o_now h_rollback o_now o_complete o_commit total
permutation h_begin h_reserve o_begin o_reserve t_now h_complete h_commit t_now o_commit total
permutation h_begin h_reserve o_begin o_patient h_complete h_commit o_commit total
permutation h_begin h_reserve o_begin o_patient h_rollback o_complete o_commit total
# The setting also limits the wait, and an argument overrides it.
permutation h_begin h_reserve o_setting o_told o_begin o_patient h_complete h_commit o_commit o_reset total
