SELECT by_hand.debit_once(:account, :key, :amount) AS response \gset
