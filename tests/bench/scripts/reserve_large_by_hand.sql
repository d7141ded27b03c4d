\set account random(1, :accounts)
\set key random(1000000000000000000, 9000000000000000000)
BEGIN;
INSERT INTO handwritten.record (scope, operation, request_key, request) VALUES (:account, :operation, :key, :large) ON CONFLICT DO NOTHING;
UPDATE handwritten.record SET state = 'completed', response = :large, http_status = 200, completed_at = clock_timestamp() WHERE scope = :account AND operation = :operation AND request_key = :key;
COMMIT;
