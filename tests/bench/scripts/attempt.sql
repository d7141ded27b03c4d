\set account random(1, :accounts)
\set key random(1000000000000000000, 9000000000000000000)
SELECT token, provider_key FROM begin_attempt(:account, :operation, :key, :small) \gset
SELECT state FROM complete_attempt(:account, :operation, :key, :token, :small);
