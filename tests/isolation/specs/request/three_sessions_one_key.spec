# Three sessions use one key, in several orders. The effect commits at most once, and every replay has
# the same response.

setup
{
    CREATE TABLE payment (amount int);
    CREATE FUNCTION pay(request jsonb) RETURNS jsonb LANGUAGE plpgsql AS $$
    BEGIN
        INSERT INTO payment VALUES ((request ->> 'amount')::int);
        RETURN jsonb_build_object('paid', (SELECT count(*) FROM payment), 'amount', request -> 'amount');
    END $$;
    CREATE VIEW total AS
        SELECT (SELECT count(*) FROM payment) AS payments, (SELECT count(*) FROM idempotency_record) AS records,
               (SELECT string_agg(concat_ws(' ', request_key, state), ', ' ORDER BY scope, operation, request_key) FROM idempotency_record) AS states;
}
teardown
{
    DROP VIEW total;
    DROP FUNCTION pay;
    DROP TABLE payment;
    DELETE FROM idempotency_record;
    DELETE FROM operation_contract;
}

session a
step a_begin { BEGIN; }
step a_run { SELECT state, replayed, response FROM run_once('s', 'pay:v1', 'k', jsonb_build_object('amount', 1), 'pay(jsonb)'); }
step a_reserve { SELECT state, replayed, response FROM reserve_request('s', 'pay:v1', 'k', jsonb_build_object('amount', 1)); }
step a_commit { COMMIT; }
step a_rollback { ROLLBACK; }

session b
step b_begin { BEGIN; }
step b_rr { BEGIN ISOLATION LEVEL REPEATABLE READ; }
step b_run { SELECT state, replayed, response FROM run_once('s', 'pay:v1', 'k', jsonb_build_object('amount', 1), 'pay(jsonb)'); }
step b_reserve { SELECT state, replayed, response FROM reserve_request('s', 'pay:v1', 'k', jsonb_build_object('amount', 1)); }
step b_complete { SELECT state, replayed, response FROM complete_request(jsonb_build_object('by', 'b')); }
step b_commit { COMMIT; }
step b_rollback { ROLLBACK; }

session c
step c_begin { BEGIN; }
step c_run { SELECT state, replayed, response FROM run_once('s', 'pay:v1', 'k', jsonb_build_object('amount', 1), 'pay(jsonb)'); }
step c_other { SELECT state, replayed, response FROM run_once('s', 'pay:v1', 'k', jsonb_build_object('amount', 2), 'pay(jsonb)'); }
step c_abandon { SELECT state, replayed, response FROM abandon_request('s', 'pay:v1', 'k'); }
step c_find { SELECT state, response FROM find_request('s', 'pay:v1', 'k'); }
step c_commit { COMMIT; }

session oracle
step total { TABLE total; }

permutation a_begin a_run b_begin b_run c_begin c_run a_commit b_commit c_commit total
# The first session rolls back, and then the second. Each time, the next waiter executes.
permutation a_begin a_run b_begin b_run a_rollback c_begin c_run b_rollback c_commit total
# The first session rolls back its reservation and the second acquires it, while the third only looks it up. Then the
# first commits, and the third has a different request.
permutation a_begin a_reserve b_begin b_reserve c_find a_rollback c_find b_complete c_find b_commit c_find total
permutation a_begin a_run b_begin b_reserve c_other a_commit b_commit total
# One of the waiters uses REPEATABLE READ.
permutation a_begin a_run b_rr b_run c_begin c_run a_commit b_rollback c_commit total
# The third session calls abandon_request(), which waits for the current holder of the key.
permutation a_begin a_run b_begin b_run c_abandon a_commit b_commit total
permutation a_begin a_reserve b_begin b_run a_rollback c_abandon b_commit total
permutation a_begin a_reserve b_begin b_run a_rollback c_abandon b_rollback b_run total
