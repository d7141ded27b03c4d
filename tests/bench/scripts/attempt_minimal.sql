INSERT INTO minimal.record (scope, operation, request_key, request) VALUES (:account, :operation, :key, :request);
UPDATE minimal.record SET response = :response, http_status = 201
 WHERE scope = :account AND operation = :operation AND request_key = :key;
