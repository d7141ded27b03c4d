SELECT consume_once('bench', md5(:key)::uuid, :account, :amount) AS balance
