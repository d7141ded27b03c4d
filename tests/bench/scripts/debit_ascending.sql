\set account random(1, :accounts)
SELECT debit_once(:account, uuidv7()::text, :amount);
