\set account random(1, :accounts)
\set key random(1000000000000000000, 9000000000000000000)
BEGIN;
INSERT INTO handwritten.minimal (scope, operation, request_key, request) VALUES (:account, :operation, :key, :large) ON CONFLICT DO NOTHING;
UPDATE handwritten.minimal SET state = 'completed', response = :large WHERE scope = :account AND operation = :operation AND request_key = :key;
COMMIT;
