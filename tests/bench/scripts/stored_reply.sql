\set account random(1, :accounts)
SELECT amount, balance FROM typed.debit WHERE account_id = :account AND request_key = :seeded;
