\set account random(1, :accounts)
\set key random(1000000000000000000, 9000000000000000000)
INSERT INTO handwritten.minimal (scope, operation, request_key, request, token, lease_until)
VALUES (:account, :operation, :key, :small, gen_random_uuid(), clock_timestamp() + interval '1 minute')
ON CONFLICT DO NOTHING RETURNING token \gset
UPDATE handwritten.minimal SET state = 'completed', response = :small, lease_until = NULL
 WHERE scope = :account AND operation = :operation AND request_key = :key AND token = :token AND state = 'pending';
