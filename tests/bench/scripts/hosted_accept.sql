\set account random(1, :accounts)
\set key random(1000000000000000000, 9000000000000000000)
SELECT accept_message(:account, :key, :small);
