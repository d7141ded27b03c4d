WITH moved AS (
    UPDATE minimal.account SET balance = balance - :amount
     WHERE account_id = :account AND balance >= :amount RETURNING account_id, balance)
INSERT INTO minimal.debit (account_id, request_key, amount, balance)
SELECT account_id, :key, :amount, balance FROM moved RETURNING balance;
