# find_request() never waits for a transaction that is writing or locking the key's record, and sees
# only committed changes.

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

session writer
step w_begin { BEGIN; }
step w_reserve { SELECT state FROM reserve_request('s', 'pay:v1', 'k', jsonb_build_object('amount', 1)); }
step w_complete { SELECT state FROM complete_request('1'); }
step w_abandon { SELECT state FROM abandon_request('s', 'pay:v1', 'k'); }
step w_debit { SELECT debit_once(1, 'k', 100); }
step w_delete { DELETE FROM idempotency_record; }
step w_lock { LOCK TABLE idempotency_record IN EXCLUSIVE MODE; LOCK TABLE request_result IN EXCLUSIVE MODE; }
step w_update { UPDATE idempotency_record SET http_status = 299; }
step w_commit { COMMIT; }
step w_rollback { ROLLBACK; }

session reader
step r_rr { BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; }
step r_ser { BEGIN ISOLATION LEVEL SERIALIZABLE READ ONLY; }
step r_find { SELECT state, replayed, response, http_status FROM find_request('s', 'pay:v1', 'k'); }
step r_debit { SELECT state, replayed, response FROM find_request('1', 'debit:v1', 'k'); }
step r_commit { COMMIT; }

permutation w_begin w_reserve r_find w_complete r_find w_commit r_find
permutation w_begin w_reserve r_find w_rollback r_find
permutation w_begin w_debit r_debit w_commit r_debit
permutation w_begin w_abandon r_find w_commit r_find
permutation w_begin w_reserve w_complete w_commit w_begin w_update r_find w_commit r_find w_begin w_delete r_find w_commit r_find
permutation w_begin w_reserve w_complete w_commit w_begin w_lock r_find r_debit w_rollback
permutation r_rr r_find w_begin w_reserve w_complete w_commit r_find r_commit r_find
permutation r_ser r_find w_begin w_reserve w_complete w_commit r_find r_commit r_find
