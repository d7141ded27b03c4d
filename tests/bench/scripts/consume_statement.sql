WITH new AS (
    INSERT INTO by_hand.credit VALUES ('bench', md5(:key)::uuid, :account, :amount) ON CONFLICT DO NOTHING RETURNING 1
)
UPDATE by_hand.account SET balance = balance + :amount WHERE account_id = :account AND EXISTS (TABLE new)
RETURNING balance
