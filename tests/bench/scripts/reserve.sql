\set account random(1, :accounts)
\set key random(1000000000000000000, 9000000000000000000)
BEGIN;
SELECT state FROM reserve_request(:account, :operation, :key, :small);
SELECT state FROM complete_request(:account, :operation, :key, :small);
COMMIT;
