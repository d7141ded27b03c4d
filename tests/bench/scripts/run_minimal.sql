WITH moved AS (
    UPDATE minimal.account SET balance = balance - :amount WHERE account_id = :account RETURNING account_id, balance)
INSERT INTO minimal.record (scope, operation, request_key, request, response)
SELECT :account, :operation, :key, jsonb_build_object('account_id', account_id, 'amount', :amount::bigint),
       jsonb_build_object('balance', balance)
  FROM moved RETURNING response;
