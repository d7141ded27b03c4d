# With a wait timeout of 0, abandon_request() fails immediately with 55P03 while another transaction holds the key.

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
step w_run { SELECT told($$SELECT * FROM run_once('s', 'pay:v1', 'k', jsonb_build_object('amount', 1), 'pay(jsonb)')$$); }
step w_debit { SELECT told($$SELECT * FROM debit_request(1, 'k', 100)$$); }
step w_commit { COMMIT; }
step w_rollback { ROLLBACK; }

session asker
step a_now { SELECT told($$SELECT * FROM abandon_request('s', 'pay:v1', 'k', '0')$$); }
step a_debit_now { SELECT told($$SELECT * FROM abandon_request('1', 'debit:v1', 'k', '0')$$); }

session oracle
step total { TABLE total; }
step debits { SELECT balance, (SELECT count(*) FROM request_result) AS requests FROM account; }

permutation w_rc w_run a_now w_commit a_now total
permutation w_rc w_debit a_debit_now w_rollback a_debit_now debits
