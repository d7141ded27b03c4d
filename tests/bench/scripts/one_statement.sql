\set account random(1, :accounts)
\set key random(1000000000000000000, 9000000000000000000)
WITH moved AS (
    UPDATE one_statement.account SET balance = balance - :amount
     WHERE account_id = :account AND balance >= :amount RETURNING account_id, balance)
INSERT INTO one_statement.request_result (account_id, operation, request_key, request, response)
SELECT account_id, :operation, :key, jsonb_build_object('amount', :amount::bigint), jsonb_build_object('balance', balance)
  FROM moved RETURNING response;
