\set account random(1, :accounts)
\set key random(1000000000000000000, 9000000000000000000)
WITH moved AS (
    UPDATE typed.account SET balance = balance - :amount
     WHERE account_id = :account AND balance >= :amount RETURNING account_id, balance)
INSERT INTO typed.debit (account_id, request_key, amount, balance)
SELECT account_id, :key, :amount, balance FROM moved RETURNING balance;
