SELECT replayed, response FROM run_once(:account, :operation, :key, jsonb_build_object('account_id', :account::bigint, 'amount', :amount::bigint), 'effect.take(jsonb)') \gset
