# The session that holds a reservation is terminated. The waiting session then acquires the key.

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
step h_end { SELECT pg_terminate_backend(pg_backend_pid()); }

session other
step o_begin { BEGIN; }
step o_reserve { SELECT state, replayed, response FROM reserve_request('s', 'pay:v1', 'k', jsonb_build_object('amount', 1)); }
step o_complete { SELECT state, response FROM complete_request(jsonb_build_object('by', 'other')); }
step o_commit { COMMIT; }

session oracle
step total { TABLE total; }

permutation o_begin h_begin h_reserve o_reserve(h_end) h_end o_complete o_commit total
