\set account random(1, :accounts)
\set key random(1000000000000000000, 9000000000000000000)
SELECT debit_once(:account, :key, :amount);
SELECT response FROM request_result WHERE account_id = :account AND operation = :operation AND request_key = :key;
