SELECT debit_once(:account, :key, :amount) AS response \gset
