SELECT amount, balance FROM minimal.debit WHERE account_id = :account AND request_key = :key;
