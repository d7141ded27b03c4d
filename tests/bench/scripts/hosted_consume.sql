\set account random(1, :accounts)
\set key random(1000000000000000000, 9000000000000000000)
SELECT consume_once('ledger', md5(:key)::uuid, :account, :amount);
