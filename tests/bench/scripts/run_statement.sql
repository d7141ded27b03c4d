-- The leanest correct form, which requires an effect of one statement. A concurrent duplicate runs the effect too,
-- fails with 23505 or the effect's error, is rolled back, and must be sent again.
WITH old AS (
    SELECT request = jsonb_build_object('account_id', :account::bigint, 'amount', :amount::bigint) AS is_same, response
      FROM by_hand.record WHERE scope = :account AND operation = :operation AND request_key = :key),
moved AS (
    UPDATE by_hand.account SET balance = balance - :amount
     WHERE account_id = :account AND NOT EXISTS (TABLE old) RETURNING account_id, balance),
new AS (
    INSERT INTO by_hand.record (scope, operation, request_key, request, response)
    SELECT :account, :operation, :key, jsonb_build_object('account_id', account_id, 'amount', :amount::bigint),
           jsonb_build_object('balance', balance)
      FROM moved RETURNING true, response)
TABLE old UNION ALL TABLE new \gset
\if not :is_same
    SELECT by_hand.reject();
\endif
